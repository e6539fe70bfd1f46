/* What the page tells and asks people who change keys: errors beside the button, and questions in a dialog. */

import { asText, fromBase64, shown } from "./bytes.js";
import { make } from "./dom.js";
import { jsonError } from "./json_text.js";
import { showLogin } from "./login.js";
import { LoginNeeded } from "./server_api.js";

/** Runs `work`, and shows its error in `place`. */
export async function trying(place, work) {
  try {
    await work();
  } catch (error) {
    place.replaceChildren(failure(error));
  }
}

/** Returns the text of an error. Lets the user log in if that is the remedy. */
export function failure(error) {
  if (error instanceof LoginNeeded) showLogin();
  return make("span", { class: "error" }, error.message);
}

/** Asks before `bytes` replace the `current` version of a key, if it has one. Warns if that breaks a JSON value. */
export function confirmedWrite(key, current, bytes, preview) {
  const question = `Write this value to ${shown(key)}?`;
  const error = current && !jsonError(asText(fromBase64(current.value))) && jsonError(asText(bytes));
  if (!error) return confirmed(question, "Write", preview);
  const warning = `The current value is JSON, but the new value is not valid JSON. ${error}.`;
  return confirmed(question, "Write", preview, "danger", warning);
}

/** Asks in a dialog, which shows `value`. Resolves to whether the user has agreed. */
export function confirmed(question, action, value, kind = "primary", warning = "") {
  const dialog = document.getElementById("confirm");
  dialog.replaceChildren(make("form", { method: "dialog" },
    make("h2", { id: "confirm-title" }, question),
    warning ? make("p", { role: "alert" }, warning) : null,
    value ? make("pre", {}, value) : null,
    make("div", { class: "actions" },
      make("button", { value: "yes", class: kind }, action),
      make("button", { value: "", autofocus: kind === "danger" }, "Cancel"))));
  dialog.setAttribute("aria-labelledby", "confirm-title");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true });
  });
}
