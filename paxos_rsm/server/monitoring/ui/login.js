/* Asks for name and password where the cluster has access control. */

import { logIn } from "./server_api.js";

const dialog = document.getElementById("login");
const form = dialog.querySelector("form");
const button = document.getElementById("user");
const callbacks = [];
let isDismissed = false;
let isLoggedIn = false;

/** Calls `callback` after each login. */
export const whenLoggedIn = (callback) => callbacks.push(callback);

/** Opens the form. If the user has closed it, a button is there instead. */
export function showLogin() {
  isLoggedIn = false;
  button.hidden = false;
  button.textContent = "Log in";
  if (!dialog.open && !isDismissed) dialog.showModal();
}

dialog.addEventListener("cancel", () => { isDismissed = true; });

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  const { name, password } = Object.fromEntries(new FormData(form));
  const error = form.querySelector(".error");
  error.textContent = "";
  try {
    await logIn(name, password);
  } catch (failure) {
    error.textContent = failure.message;
    return;
  }
  form.reset();
  dialog.close();
  isLoggedIn = true;
  isDismissed = false;
  button.hidden = false;
  button.textContent = `Log out ${name}`;
  callbacks.forEach((callback) => callback());
});

button.addEventListener("click", () => {
  if (isLoggedIn) {
    location.reload(); // forgets the token, and what this user may see
    return;
  }
  isDismissed = false;
  showLogin();
});
