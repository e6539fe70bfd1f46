/* Asks the user in a dialog, one question at a time. */

import { make } from "./dom.js";

const dialog = document.getElementById("confirm");
let settle = () => {};

/** Resolves to whether the user has agreed. With a `warning`, or if it `isDangerous`, the focus is on Cancel. */
export function confirmed(question, action, { warning = "", details = [], isDangerous = Boolean(warning) } = {}) {
  withdrawQuestion();
  dialog.replaceChildren(make("div", {},
    make("h2", { id: "confirm-title" }, question),
    warning ? make("p", { class: "warning-box", role: "alert" }, warning) : null,
    details,
    make("div", { class: "actions" },
      make("button", { class: isDangerous ? "danger" : "primary", autofocus: !isDangerous, click: agree }, action),
      make("button", { autofocus: isDangerous, click: () => answer(false) }, "Cancel"))));
  dialog.showModal();
  return new Promise((resolve) => { settle = resolve; });
}

/** Answers an open question with no. */
export const withdrawQuestion = () => answer(false);

/** The second click of a double click was meant for the button that has opened the dialog. */
function agree(event) {
  if (event.detail < 2) answer(true);
}

function answer(isAgreed) {
  dialog.close();
  dialog.replaceChildren();
  settle(isAgreed);
}

// The event arrives later than `close()`, when the next question may already be open.
dialog.addEventListener("close", () => dialog.open || answer(false));
