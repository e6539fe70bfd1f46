/* Shows a value as text, JSON or bytes. A long one is cut, with a notice and a way to get all of it. */

import { asReadableText, asText, toHex, withVisibleControls } from "./bytes.js";
import { make } from "./dom.js";
import { indented } from "./json_text.js";
import { count, size } from "./words.js";

const SHOWN_CHARS = 100_000; // a browser shows more, but slowly
const DOWNLOAD_START_MS = 60_000;

let chosenForm = "Text";

/** Returns a value with the choice of its form. */
export function valueWithForms(value) {
  if (!value.length) return valueSheet(value);
  const text = asText(value);
  const forms = {
    Text: text && withVisibleControls(text),
    JSON: text && indented(text),
    Bytes: toHex(value),
  };
  const preferred = asReadableText(value) === null ? ["Bytes"] : [chosenForm, "Text"];
  const first = preferred.find((name) => forms[name] !== null);
  const place = make("div", {}, sheet(forms[first], value));
  const choose = (name) => {
    chosenForm = name;
    place.replaceChildren(sheet(forms[name], value));
  };
  return make("div", {},
    make("fieldset", { class: "choice" }, make("legend", {}, "Show as"), Object.keys(forms).map((name) =>
      make("label", {}, make("input", {
        type: "radio", name: "form", checked: name === first, disabled: forms[name] === null, change: () => choose(name),
      }), name))),
    place);
}

/** Returns a value as text if people can read it, and otherwise as bytes. */
export function valueSheet(value) {
  if (!value.length) return make("p", { class: "note" }, "The value is empty.");
  const text = asReadableText(value);
  if (text !== null) return sheet(text, value);
  return make("div", {}, sheet(toHex(value), value), make("p", { class: "note" }, "These are bytes in hexadecimal."));
}

function sheet(text, value) {
  const beginning = text.slice(0, SHOWN_CHARS).replace(/[\ud800-\udbff]$/, ""); // never half of a character
  const pre = make("pre", { tabindex: 0 }, beginning);
  if (beginning.length === text.length) return pre;
  const showAll = () => {
    pre.textContent = text;
    notice.remove();
    pre.focus();
  };
  const percent = Math.floor((100 * beginning.length) / text.length);
  const notice = make("div", { class: "cut" },
    make("span", {}, `Only the first ${count(percent)} % of this value (${size(value.length)}) is shown.`),
    make("button", { type: "button", click: showAll }, "Show all"),
    make("button", { type: "button", click: () => download(value) }, "Download"));
  return make("div", {}, pre, notice);
}

function download(value) {
  const url = URL.createObjectURL(new Blob([value], { type: "application/octet-stream" }));
  make("a", { href: url, download: "value.bin" }).click();
  setTimeout(() => URL.revokeObjectURL(url), DOWNLOAD_START_MS);
}
