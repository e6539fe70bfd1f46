/* The field in which the user edits a value. */

import { asReadableText, fromHex, fromText, toHex } from "./bytes.js";
import { make } from "./dom.js";
import { trying } from "./feedback.js";
import { hasDraft, noticePlace } from "./panel.js";
import { confirmed } from "./questions.js";

/** Replaces the content of `box` with the editor. `changes` is the key's KeyChanges. `close` removes the editor. */
export function showEditor(box, value, changes, close) {
  const text = asReadableText(value);
  const isText = text !== null && !text.includes("\r"); // a field replaces line ends such as \r\n
  const field = make("textarea", { "aria-label": "New value", rows: 12, spellcheck: "false" });
  field.defaultValue = isText ? text : toHex(value);
  const said = noticePlace();
  const save = () => trying(said, () => changes.save(isText ? fromText(field.value) : fromHex(field.value), said));

  async function cancel() {
    if (hasDraft() && !(await confirmed("Discard your unsaved edit?", "Discard", { isDangerous: true }))) return;
    close();
  }

  box.replaceChildren(
    isText ? "" : make("p", { class: "note" }, "A text field would hide or change parts of this value, so edit its bytes."),
    field, said,
    make("div", { class: "actions" },
      make("button", { type: "button", class: "primary", click: save }, "Save"),
      make("button", { type: "button", click: cancel }, "Cancel")));
  field.focus();
}
