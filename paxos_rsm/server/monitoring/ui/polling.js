/* Asks for the overview every three seconds. The page and its title show a verdict only while the answer is current.
 * The other views do not poll, so they get a notice while the server cannot bring them up to date.
 */

import { make, update } from "./dom.js";
import { LoginNeeded, NoAnswer, NoLeader } from "./errors.js";
import { showLogin } from "./login.js";
import { clearOverview, hasStore, showOverview, showVerdict } from "./overview.js";
import { overview } from "./server_api.js";
import { period } from "./words.js";

const REFRESH_MS = 3_000;
const LATE_MS = 5_000; // longer than a server waits for the other members
const NO_LOGIN = "The server cannot check your login, because it has no leader. Start the servers that are down.";

const source = document.getElementById("source");
const view = document.getElementById("overview");
const outdated = document.getElementById("outdated");
let heard = null; // the last answer
let heardAt = 0;
let timer = 0;
let latestRequest = 0;

/** Forgets the last answer, which may be that of another user, and asks again. */
export function restartPolling() {
  forget();
  showWaiting();
  poll();
}

function forget() {
  heard = null;
  source.textContent = "";
  clearOverview();
  showOutdated(null);
}

async function poll() {
  const request = ++latestRequest;
  clearTimeout(timer);
  // A failure stays on the page until the server answers.
  if (!view.classList.contains("stale")) timer = setTimeout(showLate, LATE_MS);
  const { answer, error } = await overview().then((answer) => ({ answer }), (error) => ({ error }));
  if (request !== latestRequest) return;
  clearTimeout(timer);
  timer = setTimeout(poll, REFRESH_MS);
  if (answer) showAnswer(answer);
  else showFailure(error);
  if (document.hidden) pause();
}

/** A hidden tab asks nothing, but its title stays visible. */
function pause() {
  latestRequest++;
  clearTimeout(timer);
  showWaiting();
  document.title = "paxos_rsm";
}

function showAnswer(answer) {
  heard = answer;
  heardAt = Date.now();
  showOverview(heard);
  document.getElementById("to-keys").hidden = !hasStore(heard);
  if (!hasStore(heard) && !document.getElementById("keys").hidden) location.replace("#/");
  view.classList.remove("stale");
  source.textContent = `Seen by ${heard.asked}`;
  showOutdated(ownStatus()?.leader ? null : `${heard.asked} has no leader`);
}

function showLate() {
  showWaiting();
  showOutdated("The server is slow to answer");
}

function showWaiting() {
  showUnknown("unknown", "Waiting for the server", null);
}

function showFailure(error) {
  if (error instanceof LoginNeeded) {
    forget();
    showUnknown("warning", "Log in to see the cluster", null);
    showOutdated("You are not logged in");
    showLogin();
  } else if (error instanceof NoAnswer && heard) {
    showUnknown("bad", `${heard.asked} does not answer`, otherServers());
    showOutdated(`${heard.asked} does not answer`, otherServers());
  } else {
    showUnknown("bad", "The state of the cluster is unknown", error instanceof NoLeader ? NO_LOGIN : error.message);
    showOutdated("The state of the cluster is unknown");
  }
}

/** Shows the notice above the keys and the log, or hides it if `reason` is null. */
function showOutdated(reason, advice = null) {
  outdated.hidden = !reason;
  update(outdated, reason && [`${reason}, so this page may be out of date. `, advice]);
}

/** The rest of the page stays as it was last seen, in grey. */
function showUnknown(level, headline, advice) {
  view.classList.add("stale");
  const age = heard && `Below is what ${heard.asked} knew ${period(Date.now() - heardAt)} ago. `;
  showVerdict({ level, headline, detail: [age, advice] });
}

const ownStatus = () => heard.servers?.find((server) => server.status.name === heard.asked)?.status;

function otherServers() {
  const members = ownStatus()?.members ?? [];
  const links = members.filter((member) => member.name !== heard.asked)
    .flatMap((member) => (member.client_urls ?? []).filter((url) => /^https?:/.test(url)).slice(0, 1)
      .map((url) => [" ", make("a", { href: url }, member.name)]));
  return links.length ? ["Ask another server:", links, "."] : null;
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) {
    pause();
    return;
  }
  showWaiting();
  poll();
});
