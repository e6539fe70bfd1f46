/* Shows errors, with their remedy where the page knows one. */

import { make } from "./dom.js";
import { Denied, LoginNeeded } from "./errors.js";
import { showLogin, whenLoggedIn } from "./login.js";
import { say } from "./panel.js";
import { readRights } from "./rights.js";

whenLoggedIn(() => document.querySelectorAll(".needs-login").forEach((each) => each.remove()));

/** Runs `work`, and shows its error as the panel's notice in `place`. */
export async function trying(place, work) {
  try {
    await work();
  } catch (error) {
    say(place, await failure(error));
  }
}

/** Returns the element for an error. Opens the login if that is the remedy. `denial` words a lack of rights. */
export async function failure(error, denial = error.message) {
  if (error instanceof LoginNeeded) {
    showLogin();
    return make("span", { class: "error needs-login" }, error.message);
  }
  if (!(error instanceof Denied)) return make("span", { class: "error" }, error.message);
  try {
    return make("span", { class: "error" }, `${denial} ${(await readRights()).summary}`);
  } catch (cause) {
    return cause instanceof LoginNeeded ? failure(cause) : make("span", { class: "error" }, denial);
  }
}
