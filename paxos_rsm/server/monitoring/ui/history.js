/* The earlier values of a key, also from before it was deleted, and a button that writes one of them again. */

import { asText, fromBase64, toBase64, toHex } from "./bytes.js";
import { deletions } from "./deletions.js";
import { make } from "./dom.js";
import { confirmedWrite, trying } from "./feedback.js";
import { change, read } from "./server_api.js";
import { count, number } from "./words.js";

const EARLIER_AT_ONCE = 10;
export const SHOWN_BYTES = 100_000; // a browser shows more, but slowly

/** Returns a value for people: text, or bytes in hexadecimal. */
export const readable = (value) => (asText(value) ?? toHex(value.subarray(0, SHOWN_BYTES))).slice(0, SHOWN_BYTES);

/** Returns a key as it was before a revision, or undefined if it did not exist then or that is compacted. */
export async function before(key, revision) {
  try {
    return await read(key, BigInt(revision) - 1n);
  } catch (error) {
    if (/compacted/.test(error.message)) return undefined;
    throw error;
  }
}

/** Writes an old value again, unless the key has changed since its `present` version; null: unless it exists. */
export async function restore(key, kv, present, again) {
  const value = fromBase64(kv.value);
  if (!(await confirmedWrite(key, present, value, readable(value)))) return;
  if (!(await change(key, value, present?.mod_revision ?? 0))) {
    throw new Error("Somebody else has changed this key meanwhile, so it was not written. Reload the page to see it.");
  }
  again();
}

/** Returns the list of values before `newest`. `present` is the current version, or null if the key is deleted. */
export function history(key, newest, present, again) {
  const list = make("ol");
  const said = make("p", { class: "note", role: "status" });
  const more = make("button", { type: "button", click: showMore }, "Show earlier values");
  let last = newest;

  async function showMore() {
    more.disabled = true;
    await trying(said, earlier);
    more.disabled = false;
  }

  async function earlier() {
    for (let step = 0; step < EARLIER_AT_ONCE; step++) {
      const isFirst = number(last.version) === 1;
      const deletion = isFirst ? await deletionBefore(last) : null;
      const kv = isFirst && !deletion ? undefined : await before(key, (deletion ?? last).mod_revision);
      if (!kv) {
        said.textContent = isFirst
          ? "This is the first value since the key was created."
          : "Earlier values have been compacted.";
        more.remove();
        return;
      }
      if (deletion) list.append(make("li", { class: "note" }, `Revision ${count(deletion.mod_revision)}: deleted`));
      list.append(entry(kv));
      last = kv;
    }
  }

  async function deletionBefore(kv) {
    const all = await deletions({ key: toBase64(key) });
    return all.find((each) => BigInt(each.mod_revision) < BigInt(kv.mod_revision));
  }

  function entry(kv) {
    const error = make("p", { class: "error", role: "alert" });
    const startRestore = () => trying(error, () => restore(key, kv, present, again));
    return make("li", {},
      make("div", { class: "version" },
        make("span", { class: "note" }, `Revision ${count(kv.mod_revision)}`),
        make("button", { type: "button", click: startRestore }, "Restore")),
      make("pre", { tabindex: 0 }, readable(fromBase64(kv.value))), error);
  }

  return make("div", { class: "history" }, make("h3", {}, "History"), list, more, said);
}
