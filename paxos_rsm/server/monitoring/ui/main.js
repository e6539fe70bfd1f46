/* Starts the page: asks the server every three seconds, shows the view in the address, and lets people log in. */

import { make } from "./dom.js";
import { showKeys } from "./keys.js";
import { showLog } from "./log.js";
import { showLogin, whenLoggedIn } from "./login.js";
import { hasStore, showOverview, showVerdict } from "./overview.js";
import { LoginNeeded, overview } from "./server_api.js";
import { period } from "./words.js";

const REFRESH_MS = 3_000;

const source = document.getElementById("source");
const view = document.getElementById("overview");
let heard = null; // the last answer
let heardAt = 0;
let timer = 0;

async function refresh() {
  clearTimeout(timer);
  try {
    heard = await overview();
    heardAt = Date.now();
    showOverview(heard);
    document.getElementById("to-keys").hidden = !hasStore(heard);
    if (!hasStore(heard) && !document.getElementById("keys").hidden) location.replace("#/");
    view.classList.remove("stale");
    source.textContent = `Seen by ${heard.asked}`;
  } catch (error) {
    if (error instanceof LoginNeeded) askForLogin();
    else showSilence(error);
  }
  if (!document.hidden) timer = setTimeout(refresh, REFRESH_MS);
}

function askForLogin() {
  showLogin();
  if (!heard) showVerdict({ level: "warning", headline: "Log in to see the cluster", detail: "" });
}

/** The rest of the page stays as it was last seen. */
function showSilence(error) {
  if (!heard) {
    showVerdict({ level: "bad", headline: "The state of the cluster is unknown", detail: error.message });
    return;
  }
  view.classList.add("stale");
  const members = heard.servers?.find((server) => server.status.name === heard.asked)?.status.members ?? [];
  const links = members.filter((member) => member.name !== heard.asked)
    .flatMap((member) => (member.client_urls ?? []).filter((url) => /^https?:/.test(url)).slice(0, 1)
      .map((url) => [" ", make("a", { href: url }, member.name)]));
  showVerdict({
    level: "bad",
    headline: `${heard.asked} does not answer`,
    detail: [
      `Below is what it knew ${period(Date.now() - heardAt)} ago.`,
      links.length ? [" Ask another server:", links, "."] : null,
    ],
  });
}

function route() {
  const [path, query] = location.hash.replace(/^#/, "").split("?");
  const current = ["keys", "log"].find((name) => path === `/${name}`) ?? "overview";
  for (const name of ["overview", "keys", "log"]) {
    document.getElementById(name).hidden = name !== current;
    document.getElementById(`to-${name}`).ariaCurrent = name === current ? "page" : "false";
  }
  if (current === "keys") showKeys(query ?? "");
  if (current === "log") showLog();
}

addEventListener("hashchange", route);
document.addEventListener("visibilitychange", () => document.hidden || refresh());
whenLoggedIn(() => {
  refresh();
  route();
});
route();
refresh();
