/* The servers beside each other: a column for each, so that the same numbers stand in one line. */

import { make } from "./dom.js";
import { reachGraph } from "./reach.js";
import { count, microseconds, number, period, size } from "./words.js";

const BEHIND_SLOTS = 10_000; // as in the alert PaxosMemberBehind
const MACHINE_ROW = ["State machine", ({ status }) => make("span", { class: "machine" }, status.machine_class ?? "–")];
const VERSION_ROWS = [
  ["Code version", ({ status }) => status.code_version ?? "–"],
  ["Cluster version", ({ status }) => (status.code_version ? status.cluster_version ?? 0 : "–")],
];

export function serversSection({ asked, servers }) {
  const leader = servers.find((server) => server.status.name === asked)?.status.leader;
  const newest = Math.max(0, ...servers.map((server) => number(server.status.applied_slot)));
  const behind = (server) => newest - number(server.status.applied_slot);
  const rows = [
    ["Role", ({ status }) => (status.learner ? "learner" : status.role)],
    ["Slots behind", (server) => `${count(behind(server))}`, (server) => behind(server) > BEHIND_SLOTS],
    ["Applied slot", ({ status }) => count(status.applied_slot)],
    ["Snapshot slot", ({ status }) => (number(status.snapshot_slot) ? count(status.snapshot_slot) : "none")],
    ["Log", ({ status }) => size(status.log_bytes)],
    ["Memory", ({ status }) => size(status.memory_bytes)],
    ["Disk free", (server) => size(server.disk_free_bytes), (server) => server.disk_full],
    ["Running for", (server) => period(number(server.at_ms) - number(server.started_at_ms))],
    ["Version", ({ status }) => make("span", { class: "version" }, status.version)],
    ...(servers.some(({ status }) => status.machine_class) ? [MACHINE_ROW] : []),
    ...(servers.some(({ status }) => status.code_version) ? VERSION_ROWS : []),
    ...(servers.length > 1 ? servers.map(roundTripRow) : []),
  ];
  const cell = (server, [, written, isBad], row) => {
    if (server.error) return make("td", { class: row ? "missing" : "bad" }, row ? "–" : "no answer");
    const isLeader = row === 0 && server.status.name === leader;
    return make("td", { class: isBad?.(server) ? "bad" : isLeader ? "leads" : null }, written(server));
  };
  return [
    make("h2", { id: "servers-title" }, "Servers"),
    servers.length > 1 ? reachGraph(servers, leader) : null,
    make("div", { class: "scrolls", tabindex: 0, role: "region", "aria-labelledby": "servers-title" }, make("table", {},
      make("thead", {}, make("tr", {}, make("td"), servers.map(columnHead))),
      make("tbody", {}, rows.map((row, index) =>
        make("tr", {}, make("th", { scope: "row" }, row[0]), servers.map((server) => cell(server, row, index))))))),
  ];
}

/** The round trips from each server to one member. Earlier releases do not report them. */
function roundTripRow({ status: to }) {
  return [`Round trip to ${to.name}`, ({ status }) => {
    const measured = status.members?.find((member) => member.member_id === to.member_id)?.round_trip_us;
    return measured ? microseconds(measured) : "–";
  }];
}

function columnHead({ status, error }, index) {
  return make("th", { scope: "col" }, make("i", { class: error ? "silent" : `series-${index % 7}` }), status.name);
}
