/* The first view: the state of the cluster, its problems, load, locks and slow requests. */

import { fromBase64, shown, shownBriefly } from "./bytes.js";
import { make, update } from "./dom.js";
import { showPlots } from "./plots.js";
import { serversSection } from "./servers.js";
import { verdict } from "./verdict.js";
import { count, microseconds, number, period, plural, rate, sentence, shortened, size } from "./words.js";

const SLOW_SHOWN = 10, BUSY_SHOWN = 5, WATCHERS_SHOWN = 2, LOCK_CHARS = 60;
const HELD = ["request", "answer", "event"];

const section = (id) => document.getElementById(id);

/** Whether the servers run the key-value store, whose revision starts at 1. */
export const hasStore = ({ servers = [] }) => servers.some(({ status }) => status.revision);

/** Shows an answer of the server. */
export function showOverview(overview) {
  const { servers = [], problems = [], notes = [], queues = [], more_queues = 0, objects = [], methods = [] } = overview;
  const { detail, ...summary } = verdict(overview);
  showVerdict({ ...summary, detail: [detail, contention(queues)] });
  update(section("problems"), withOneRemedy([...problems, ...notes.filter(({ alert }) => alert)]).map(problemCard));
  update(section("servers"), serversSection({ ...overview, servers }));
  update(section("methods"), methods.length ? methodTable(methods) : null);
  showPlots(servers);
  update(section("usage"), usage(servers.find((server) => server.status.name === overview.asked), servers));
  section("queues").hidden = !hasStore(overview);
  update(section("queues"), make("h2", { id: "queues-title" }, "Locks and elections"),
    queues.length ? make("ul", {}, queues.map(queue)) : make("p", { class: "note" }, "No lock is held."),
    more_queues ? make("p", { class: "note" }, `and ${count(more_queues)} more`) : null);
  update(section("busiest"), busiest(servers));
  update(section("objects"), objects.length
    ? [make("h2", { id: "objects-title" }, "Objects"), make("ul", {}, objects.map(replicated))] : null);
  const slow = reported(servers, "slow_requests");
  slow.sort((one, other) => age(one) - age(other));
  update(section("slow"), make("h2", { id: "slow-title" }, "Slow requests"), slow.length
    ? make("ul", {}, slow.slice(0, SLOW_SHOWN).map(slowRequest))
    : make("p", { class: "note" }, "There were no slow requests."));
}

/** Removes all but the verdict. */
export function clearOverview() {
  showPlots([]);
  for (const each of document.querySelectorAll("#overview > :not(#verdict)")) update(each);
}

/** Shows a sentence on top; the rest of the page stays. */
export function showVerdict({ level, headline, detail }) {
  update(section("verdict"), make("h1", { class: level }, headline), make("p", { "aria-live": "off" }, detail));
  document.title = headline;
}

/** Names the lock with the most waiting clients, which is the first, because the list is further down. */
function contention([{ name, places, waiting, other_holders = 0 } = {}]) {
  if (!waiting) return null;
  return [` ${plural(waiting, "client")} ${waiting === 1 ? "waits" : "wait"} for `,
    make("a", { href: "#queues" }, shortened(shown(fromBase64(name)), LOCK_CHARS)),
    `, held by ${placeName(places[0])}${other_holders ? ` and ${plural(other_holders, "other")}` : ""}.`];
}

/** Groups neighbours that have the same remedy: three full disks need one card. */
function withOneRemedy(problems) {
  const groups = [];
  for (const problem of problems) {
    if (groups.at(-1)?.[0].remedy === problem.remedy) groups.at(-1).push(problem);
    else groups.push([problem]);
  }
  return groups;
}

function problemCard(problems) {
  const { critical, remedy, alert } = problems[0];
  return make("article", { class: critical ? "bad" : "warning" },
    problems.map((problem) => make("h2", {}, sentence(problem))),
    make("p", {}, remedy.split("`").map((part, index) => (index % 2 ? command(part) : part)), "."),
    make("p", { class: "note" }, `${critical ? "Critical" : "Warning"}${alert ? ` · ${alert}` : ""}`));
}

/** Lines may end between its words only, not within --a-flag. */
function command(text) {
  return make("code", {}, text.split(/( )/).map((word) => (word === " " ? word : make("span", {}, word))));
}

function usage(own, servers) {
  if (!own) return null;
  const sum = (field) => servers.reduce((total, server) => total + number(server[field]), 0);
  const quota = number(own.quota_bytes);
  const figures = own.status.revision ? [
    ["Keys", count(own.keys)],
    ["Stored", size(own.state_bytes),
      `${quota ? `of ${size(quota)}` : "without a limit"}; ${size(own.old_bytes)} are old versions`],
    ["Leases", count(own.leases)],
    ["Watches", count(sum("watches"))],
    ["Sessions", count(own.status.sessions)],
    ["Revision", count(own.status.revision)],
  ] : [["Sessions", count(own.status.sessions)]]; // another state machine than the key-value store
  return [
    make("h2", { id: "usage-title" }, "In use"),
    make("dl", {}, figures.map(([name, value, note]) =>
      make("div", {}, make("dt", {}, name), make("dd", {}, value, note ? make("small", {}, ` ${note}`) : null)))),
  ];
}

function methodTable(methods) {
  const head = ["Calls", "Failed", "Raised", "Rate", "p99"].map((title) => make("th", { scope: "col" }, title));
  const rows = methods.map(({ name, calls, failures, exceptions, calls_per_s = 0, p99_us }) => make("tr", {},
    make("th", { scope: "row" }, name),
    [count(calls), count(failures), count(exceptions), rate(calls_per_s), p99_us ? microseconds(p99_us) : "–"]
      .map((figure) => make("td", {}, figure))));
  return [
    make("h2", { id: "methods-title" }, "Methods"),
    make("div", { class: "scrolls", tabindex: 0, role: "region", "aria-labelledby": "methods-title" },
      make("table", {}, make("thead", {}, make("tr", {}, make("td"), head)), make("tbody", {}, rows))),
    make("p", { class: "note" }, "Each server counts from its start. Raised: commands with an uncaught exception. ",
      "Rate and p99 latency cover the last minute."),
  ];
}

const replicated = ({ name = "", class_name, count: members = 0, memory_bytes }) => make("li", {},
  name ? make("code", {}, name) : null,
  make("b", {}, class_name),
  make("span", { class: "note" },
    `${name.endsWith("/") ? `${plural(number(members), "object")}, ` : ""}about ${size(memory_bytes)}`));

function queue({ name, places = [], waiting = 0, other_holders = 0, is_group = false }) {
  const holders = 1 + other_holders;
  const names = (some, total) => some.map(placeName).join(", ") + (total > some.length ? " …" : "");
  const state = is_group ? `${plural(holders, "member")}: ` : other_holders ? `held by ${count(holders)}: ` : "held by ";
  const wait = waiting === 1 ? "1 other waits" : `${count(waiting)} others wait`;
  const note = waiting ? `${wait}: ${names(places.slice(holders), waiting)}` : "no waiting clients";
  return make("li", {},
    make("code", {}, shownBriefly(fromBase64(name))),
    make("span", {}, state, make("b", {}, names(places.slice(0, holders), holders))),
    is_group ? null : make("span", { class: "note" }, note));
}

/** The value is the owner or the proposal. Locks of etcd's clients have none, so the client of their lease is named. */
function placeName({ value, lease, client }) {
  if (value) return shown(fromBase64(value));
  return client?.address ? clientName(client) : `lease ${BigInt(lease ?? 0).toString(16)}`;
}

/** Returns a list of all servers' reports. Each item names its server. */
const reported = (servers, field) =>
  servers.flatMap((server) => (server[field] ?? []).map((item) => ({ ...item, server })));

function busiest(servers) {
  const load = ({ writes_per_s = 0, reads_per_s = 0 }) => writes_per_s + reads_per_s;
  const most = (items, amount, length) => items.toSorted((one, other) => amount(other) - amount(one)).slice(0, length);
  const keys = most(reported(servers, "busy_keys"), load, BUSY_SHOWN);
  const clients = reported(servers, "busy_clients");
  const watchers = most(clients, ({ watches }) => number(watches), WATCHERS_SHOWN);
  const held = (client) => HELD.reduce((sum, kind) => sum + number(client[`${kind}_bytes`]), 0);
  const holders = most(clients.filter(held), held, BUSY_SHOWN);
  const shownClients = [...new Set([...most(clients, load, BUSY_SHOWN), ...watchers, ...holders])];
  const items = [...keys.map(busyKey), ...shownClients.map(busyClient)];
  return [
    make("h2", { id: "busiest-title" }, "Busiest in the last minute"),
    items.length ? make("ul", {}, items) : make("p", { class: "note" }, "No client is busy."),
  ];
}

function busyKey({ key, client, more_clients = 0, server, ...rates }) {
  const others = more_clients ? ` and ${plural(more_clients, "other")}` : "";
  return make("li", {},
    make("code", {}, shown(fromBase64(key))),
    make("span", {}, `${amounts(rates)} by `, make("b", {}, clientName(client)), others),
    make("span", { class: "note" }, `at ${server.status.name}`));
}

const busyClient = ({ client, server, ...rates }) => make("li", {},
  make("b", {}, clientName(client)),
  make("span", {}, amounts(rates)),
  make("span", { class: "note" }, `at ${server.status.name}`));

const amounts = ({ writes_per_s, reads_per_s, watches, ...sizes }) => [
  writes_per_s ? `${plural(Math.round(writes_per_s), "write")}/s` : "",
  reads_per_s ? `${plural(Math.round(reads_per_s), "read")}/s` : "",
  watches ? `${count(watches)} ${number(watches) === 1 ? "watch" : "watches"}` : "",
  ...HELD.map((kind) => sizes[`${kind}_bytes`] && `${size(sizes[`${kind}_bytes`])} of ${kind}s`),
].filter(Boolean).join(", ");

const clientName = ({ address = "unknown", user } = {}) => (user ? `${address} (${user})` : address);

const age = (request) => number(request.server.at_ms) - number(request.at_ms);

function slowRequest(request) {
  const { method, key, range_end, took_us, steps = [], server } = request;
  return make("li", {},
    make("b", { class: "took" }, microseconds(took_us)),
    make("code", {}, method, key ? ` ${shown(fromBase64(key))}${range_end ? " …" : ""}` : ""),
    make("span", { class: "note" }, `${server.status.name}, ${period(age(request))} ago`),
    make("span", { class: "steps" }, steps.filter((step) => step.took_us)
      .map((step) => `${step.name} ${microseconds(step.took_us)}`).join(" · ")));
}
