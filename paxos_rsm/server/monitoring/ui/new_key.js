/* The form that creates a key. */

import { compare, fromShown, fromText, hasEscape, shown, shownBriefly } from "./bytes.js";
import { KeyChanges } from "./changes.js";
import { make } from "./dom.js";
import { trying } from "./feedback.js";
import { hasDraft, noticePlace, showInPanel } from "./panel.js";
import { confirmed } from "./questions.js";
import { readRights } from "./rights.js";

/** Shows the fields of a new key, which may begin with `prefix`. `made` is called with the key and a notice. */
export async function showNewKey(prefix, made) {
  const name = make("input", {
    type: "text", autocapitalize: "none", autocomplete: "off", spellcheck: "false", required: true,
  });
  name.defaultValue = shown(prefix);
  const value = make("textarea", { rows: 8, spellcheck: "false" });
  const limits = make("p", { class: "note", role: "status", hidden: true });
  const said = noticePlace();
  const button = make("button", { class: "primary" }, "Create");
  const form = make("form", { submit },
    make("label", {}, "Key ", name), make("label", {}, "Value ", value), limits, said,
    make("div", { class: "actions" }, button));
  const typedKey = () => fromShown(name.value);
  let changes = null; // kept while the name stays, because it knows of unanswered attempts

  function submit(event) {
    event.preventDefault();
    trying(said, create);
  }

  async function create() {
    if (!hasDraft()) throw new Error("Complete the key's name, or type a value.");
    const key = typedKey();
    const warning = nameWarning(name);
    if (warning && !(await confirmed(`Create the key ${shownBriefly(key)}?`, "Create anyway", { warning }))) return;
    if (!changes || compare(changes.key, key) !== 0) {
      changes = new KeyChanges(key, {}, (notice) => form.isConnected && made(key, notice));
    }
    await changes.create(fromText(value.value), said);
  }

  function showLimits(rights) {
    const isRefused = name.value ? !rights.mayChange(typedKey()) : !rights.mayChangeAny;
    button.disabled = isRefused;
    limits.hidden = !isRefused;
    limits.textContent = `You may not create this key. ${rights.summary}`;
  }

  showInPanel(make("h2", {}, "New key"), form);
  name.focus();
  name.setSelectionRange(name.value.length, name.value.length);
  await trying(said, async () => {
    const rights = await readRights();
    name.addEventListener("input", () => showLimits(rights));
    if (!name.disabled) showLimits(rights); // otherwise the key is being saved
  });
}

/** Returns why the name in this field may not be what the user means, or "". */
function nameWarning({ value, defaultValue }) {
  const warnings = [];
  if (value.endsWith("/")) {
    warnings.push("The name ends with a slash, like that of a folder. A folder appears with its first key.");
  }
  if (hasEscape(value.replace(defaultValue, ""))) {
    warnings.push("In a name, \\x and two hexadecimal digits stand for one byte. For a backslash, write \\x5c.");
  }
  return warnings.join(" ");
}
