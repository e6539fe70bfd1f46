/* The panel beside the key list. It knows whether it holds work that would be lost: a draft or a pending change. */

import { make } from "./dom.js";

const panel = document.getElementById("key-content");

export const showInPanel = (...content) => panel.replaceChildren(...content);

/** Whether the user has changed a field. A field's `defaultValue` is the text that the page has put there. */
export function hasDraft() {
  return [...panel.querySelectorAll("textarea, [type=text]")].some((field) => field.value !== field.defaultValue);
}

/** Calls `callback` whenever the user types in the panel, or its content changes. */
export function whenPanelChanges(callback) {
  panel.addEventListener("input", callback);
  new MutationObserver(callback).observe(panel, { childList: true, subtree: true });
}

/** Returns an empty place for what `say` tells about a change. */
export const noticePlace = (attributes = { class: "error", role: "alert" }) =>
  make("div", { ...attributes, "data-notice": true });

/** Shows the panel's only notice about a change in `place`, and scrolls to it. */
export function say(place, ...content) {
  if (!place.isConnected) return; // the user has left, and the panel's notice is about something else
  for (const earlier of panel.querySelectorAll("[data-notice]")) earlier.replaceChildren();
  place.replaceChildren(...content);
  reveal(place);
}

export const reveal = (element) => element.scrollIntoView({ block: "nearest" });

export const isPending = () => panel.querySelector(".pending") !== null;

/** Runs `work` while `place` shows `text`, and the panel accepts neither clicks nor typing. Returns its result. */
export async function pending(place, text, work) {
  const focused = document.activeElement;
  const controls = [...panel.querySelectorAll("button, textarea, [type=text]")].filter((each) => !each.disabled);
  for (const control of controls) control.disabled = true;
  say(place, make("span", { class: "pending" }, text));
  try {
    return await work();
  } finally {
    place.replaceChildren();
    for (const control of controls) control.disabled = false;
    if (document.activeElement === document.body) focused.focus({ preventScroll: true });
  }
}

addEventListener("beforeunload", (event) => {
  if (hasDraft() || isPending()) event.preventDefault();
});
