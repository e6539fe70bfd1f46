/* The earlier values of a key, also from before it was deleted, and a button that writes one of them again. */

import { fromBase64, toBase64 } from "./bytes.js";
import { deletions } from "./deletions.js";
import { make } from "./dom.js";
import { failure, trying } from "./feedback.js";
import { noticePlace, reveal } from "./panel.js";
import { before } from "./reads.js";
import { valueSheet } from "./values.js";
import { count, number } from "./words.js";

const EARLIER_AT_ONCE = 10;

/** Returns the list of values before `newest`. `changes` is the key's KeyChanges, or null if nothing may be restored. */
export function history(key, newest, changes) {
  const list = make("ol");
  const said = make("p", { class: "note", role: "status" });
  const more = make("button", { type: "button", click: showMore }, "Show earlier values");
  let last = newest;

  async function showMore() {
    more.disabled = true;
    said.replaceChildren();
    try {
      await earlier();
    } catch (error) {
      said.replaceChildren(await failure(error));
      reveal(said);
    }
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
    const error = noticePlace();
    const restore = () => trying(error, () => changes.restore(kv, error));
    return make("li", {},
      make("div", { class: "version" },
        make("span", { class: "note" }, `Revision ${count(kv.mod_revision)}`),
        changes && make("button", { type: "button", class: "not-while-editing", click: restore }, "Restore")),
      error, valueSheet(fromBase64(kv.value)));
  }

  return make("div", { class: "history" }, make("h3", {}, "History"), list, more, said);
}
