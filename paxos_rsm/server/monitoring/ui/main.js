/* Starts the page, shows the view in the address, and starts again after a login. */

import { clearKeyList, showKeys } from "./keys.js";
import { clearLog, showLog } from "./log.js";
import { forgetAddress, whenLoggedIn } from "./login.js";
import { hasDraft, isPending, showInPanel } from "./panel.js";
import { restartPolling } from "./polling.js";
import { withdrawQuestion } from "./questions.js";

function route() {
  const [path, query] = location.hash.replace(/^#/, "").split("?");
  const current = ["keys", "log"].find((name) => path === `/${name}`) ?? "overview";
  withdrawQuestion();
  for (const name of ["overview", "keys", "log"]) {
    document.getElementById(name).hidden = name !== current;
    document.getElementById(`to-${name}`).ariaCurrent = name === current ? "page" : "false";
  }
  if (current === "keys") showKeys(query ?? "");
  if (current === "log") showLog();
}

// The link's own address would replace that of the view.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  document.getElementById("content").focus();
});
document.getElementById("unloaded").remove();
addEventListener("hashchange", route);
whenLoggedIn((replacesUser) => {
  if (replacesUser) forgetAddress();
  if (replacesUser || !(hasDraft() || isPending())) showInPanel();
  clearKeyList();
  clearLog();
  restartPolling();
  route();
});
route();
restartPolling();
