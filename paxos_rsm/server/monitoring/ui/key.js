/* One key: its value as text, JSON or bytes, and changes that cannot overwrite those of others. */

import { asText, fromBase64, fromHex, fromText, shown, toBase64, toHex } from "./bytes.js";
import { deletions } from "./deletions.js";
import { make } from "./dom.js";
import { confirmed, confirmedWrite, failure, trying } from "./feedback.js";
import { SHOWN_BYTES, before, history, readable, restore } from "./history.js";
import { indented } from "./json_text.js";
import { call, change, read } from "./server_api.js";
import { count, number, period, size } from "./words.js";

const section = document.getElementById("key");
let form = "Text"; // how values are shown
let opened = 0; // number of the newest opened key: answers about older ones are dropped

/** Shows a key, or a hint if `key` is empty. `back` is the address of the list. `changed` is called after a change. */
export async function showKey(key, back, changed) {
  const turn = ++opened;
  let content = [make("p", { class: "note" }, "Choose a key to see its value and its history.")];
  if (key.length) {
    const again = () => {
      changed();
      return showKey(key, back, changed);
    };
    content = await read(key).then((kv) => (kv ? described(key, kv, again) : deleted(key, again)))
      .catch((error) => [failure(error)]);
    content.unshift(make("a", { class: "back", href: back }, "All keys"), make("h2", {}, make("code", {}, shown(key))));
  }
  if (turn === opened) section.replaceChildren(...content);
}

/** Returns everything about a key. `again` shows it anew. */
function described(key, kv, again) {
  const value = fromBase64(kv.value);
  const facts = make("p", { class: "note" },
    `${size(value.length)} · version ${count(kv.version)}, written at revision ${count(kv.mod_revision)}`);
  if (kv.lease) addLease(facts, kv.lease);
  const said = make("p", { class: "error", role: "alert" });
  const startEdit = () => edit(key, kv, box, again);
  const startDelete = () => trying(said, () => remove(key, kv, again));
  const box = make("div", {}, valueBox(value), said,
    make("div", { class: "actions" },
      make("button", { type: "button", click: startEdit }, "Edit"),
      make("button", { type: "button", class: "danger", click: startDelete }, "Delete")));
  return [facts, box, history(key, kv, kv, again)];
}

/** Returns what the history still has of a key that does not exist. */
async function deleted(key, again) {
  const [deletion] = await deletions({ key: toBase64(key) });
  const kv = deletion && await before(key, deletion.mod_revision);
  if (!kv) return [make("p", {}, "This key does not exist. If it was deleted, its values have been compacted.")];
  const said = make("p", { class: "error", role: "alert" });
  const startRestore = () => trying(said, () => restore(key, kv, null, again));
  return [
    make("p", {}, `This key was deleted at revision ${count(deletion.mod_revision)}. Its last value was:`),
    valueBox(fromBase64(kv.value)), said,
    make("div", { class: "actions" }, make("button", { type: "button", click: startRestore }, "Restore")),
    history(key, kv, null, again),
  ];
}

async function addLease(facts, lease) {
  const { TTL } = await call("lease/timetolive", { ID: lease }).catch(() => ({}));
  const end = number(TTL) > 0 ? `, which ends in ${period(number(TTL) * 1000)}` : "";
  facts.append(` · lease ${BigInt(lease).toString(16)}${end}`);
}

// ---- values ------------------------------------------------------------------------------------------------

/** Returns a value with the choice of its form. */
function valueBox(value) {
  const text = asText(value);
  const forms = {
    Text: text,
    JSON: text === null ? null : indented(text),
    Bytes: toHex(value.subarray(0, SHOWN_BYTES)),
  };
  const sheet = make("pre", { tabindex: 0 });
  const show = (name) => { sheet.textContent = forms[name].slice(0, SHOWN_BYTES); };
  const first = [form, "Text", "Bytes"].find((name) => forms[name] !== null);
  show(first);
  return make("div", {},
    make("fieldset", { class: "choice" }, make("legend", {}, "Show as"), Object.keys(forms).map((name) =>
      make("label", {}, make("input", {
        type: "radio", name: "form", checked: name === first, disabled: forms[name] === null,
        change: () => show(form = name),
      }), name))),
    value.length ? sheet : make("p", { class: "note" }, "The value is empty."),
    value.length > SHOWN_BYTES ? make("p", { class: "note" }, `These are the first ${size(SHOWN_BYTES)}.`) : null);
}

/** Whether a text field returns the text unchanged. Browsers replace line ends such as \r\n. */
const isEditable = (text) => text !== null && !/[\r\0]/.test(text);

// ---- changes -----------------------------------------------------------------------------------------------

/** Replaces the shown value by a field. The change is only written if nobody else has changed the key since. */
function edit(key, kv, box, again) {
  const value = fromBase64(kv.value), text = asText(value);
  const isText = isEditable(text);
  const field = make("textarea", { "aria-label": "New value", rows: 12, spellcheck: "false" });
  field.value = isText ? text : toHex(value);
  const said = make("p", { class: "error", role: "alert" });
  let present = kv;

  async function save() {
    const bytes = isText ? fromText(field.value) : fromHex(field.value);
    if (!(await confirmedWrite(key, present, bytes, field.value.slice(0, SHOWN_BYTES)))) return;
    if (await change(key, bytes, present?.mod_revision ?? 0)) {
      again();
      return;
    }
    present = await read(key);
    said.replaceChildren(...(present
      ? ["Somebody else has changed this key meanwhile, so your value was not written. The key now has:",
        make("pre", {}, readable(fromBase64(present.value))),
        "Save again to replace it by your value."]
      : ["Somebody else has deleted this key meanwhile, so your value was not written. Save again to create it."]));
  }

  box.replaceChildren(
    isText ? "" : make("p", { class: "note" }, "A text field would change this value, so edit its bytes."),
    field, said,
    make("div", { class: "actions" },
      make("button", { type: "button", class: "primary", click: () => trying(said, save) }, "Save"),
      make("button", { type: "button", click: again }, "Cancel")));
  field.focus();
}

async function remove(key, kv, again) {
  if (!(await confirmed(`Delete ${shown(key)}?`, "Delete", "", "danger"))) return;
  if (!(await change(key, null, kv.mod_revision))) {
    throw new Error("Somebody else has changed this key meanwhile, so it was not deleted. Reload the page to see it.");
  }
  again();
}

/** Shows the fields of a new key, which may begin with `prefix`. `made` is called with the key. */
export function showNewKey(prefix, back, made) {
  opened++;
  const name = make("input", { autocapitalize: "none", autocomplete: "off", spellcheck: "false", required: true });
  name.value = asText(prefix) ?? "";
  const value = make("textarea", { rows: 8, spellcheck: "false" });
  const said = make("p", { class: "error", role: "alert" });
  const create = (event) => {
    event.preventDefault();
    trying(said, async () => {
      const key = fromText(name.value);
      if (await change(key, fromText(value.value), 0)) made(key);
      else said.textContent = "This key exists already. Open it to change it.";
    });
  };
  section.replaceChildren(make("a", { class: "back", href: back }, "All keys"), make("h2", {}, "New key"),
    make("form", { submit: create },
      make("label", {}, "Key ", name), make("label", {}, "Value ", value), said,
      make("div", { class: "actions" }, make("button", { class: "primary" }, "Create"))));
  name.focus();
}
