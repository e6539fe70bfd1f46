/* Asks for name and password where the cluster has access control. */

import { NoLeader } from "./errors.js";
import { hasDraft, showInPanel } from "./panel.js";
import { confirmed } from "./questions.js";
import { isOtherUser, logIn } from "./server_api.js";

const dialog = document.getElementById("login");
const form = dialog.querySelector("form");
const [error, submit, draftWarning, quorumAdvice] = [".error", "button", "#login-draft", "#login-quorum"]
  .map((each) => form.querySelector(each));
const button = document.getElementById("user");
const callbacks = [];
let isDismissed = false;
let isLoggedIn = false;

/** Calls `callback` after each login, with whether it replaces that of another user. */
export const whenLoggedIn = (callback) => callbacks.push(callback);

/** Opens the form. If the user has closed it, a button is there instead. */
export function showLogin() {
  isLoggedIn = false;
  button.hidden = false;
  button.textContent = "Log in";
  if (!dialog.open && !isDismissed) dialog.showModal();
}

dialog.addEventListener("cancel", () => { isDismissed = true; });
dialog.addEventListener("close", () => {
  if (dialog.open) return;
  form.reset();
  clearMessages();
  warnOfDraft(false);
});
form.elements.name.addEventListener("input", () => warnOfDraft(false));

function clearMessages() {
  error.textContent = "";
  quorumAdvice.hidden = true;
}

function warnOfDraft(isShown) {
  draftWarning.hidden = !isShown;
  submit.textContent = isShown ? "Discard the edit and log in" : "Log in";
}

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  const { name, password } = Object.fromEntries(new FormData(form));
  const replacesUser = isOtherUser(name);
  clearMessages();
  if (replacesUser && hasDraft() && draftWarning.hidden) {
    warnOfDraft(true);
    return;
  }
  submit.disabled = true;
  submit.textContent = "Logging in…";
  try {
    await logIn(name, password);
  } catch (failure) {
    error.textContent = failure.message;
    quorumAdvice.hidden = !(failure instanceof NoLeader);
    return;
  } finally {
    submit.disabled = false;
    warnOfDraft(!draftWarning.hidden);
  }
  dialog.close();
  isLoggedIn = true;
  isDismissed = false;
  button.textContent = `Log out ${name}`;
  callbacks.forEach((callback) => callback(replacesUser));
});

/** Removes the search and the key from the address, which belong to the user who leaves. */
export const forgetAddress = () => history.replaceState(null, "", location.hash.split("?")[0] || "#/");

async function logOut() {
  if (hasDraft() && !(await confirmed("Discard your unsaved edit?", "Discard and log out", { isDangerous: true }))) return;
  showInPanel();
  forgetAddress();
  location.reload(); // forgets the token, and what this user may see
}

button.addEventListener("click", () => {
  if (isLoggedIn) {
    logOut();
    return;
  }
  isDismissed = false;
  showLogin();
});
