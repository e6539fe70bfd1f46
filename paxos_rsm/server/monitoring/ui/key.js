/* One key: its value, its history, and the buttons for the changes that the user may make. */

import { fromBase64, shown } from "./bytes.js";
import { KeyChanges, NOT_RESTORABLE } from "./changes.js";
import { lastDeletion } from "./deletions.js";
import { make } from "./dom.js";
import { showEditor } from "./editor.js";
import { failure, trying } from "./feedback.js";
import { history } from "./history.js";
import { noticePlace, say, showInPanel } from "./panel.js";
import { isNamedAfterLease, leaseLeftMs, read, reading } from "./reads.js";
import { readRights } from "./rights.js";
import { valueWithForms } from "./values.js";
import { count, period, size } from "./words.js";

const IN_DOUBT = "It is not known whether your change was made, so this value may be outdated. Refresh to read it again.";

const note = (text) => make("p", { class: "note" }, text);

/** Shows a key, or a hint if `key` is empty. `refreshed` is called whenever the key is read again.
 *
 * After a change, `firstNotice` is its notice, which may be empty.
 */
export function showKey(key, refreshed, firstNotice) {
  if (!key.length) {
    showInPanel(note("Choose a key to see its value and its history."));
    return;
  }
  const body = make("div");

  async function load(notice) {
    const place = make("div", {}, note("Reading…"));
    const said = noticePlace({ class: "warning-box", role: "status" });
    body.replaceChildren(said, place);
    if (notice) say(said, notice);
    try {
      place.replaceChildren(...await contentOf(key, again));
    } catch (error) {
      const problem = await failure(error, "You may not read this key.");
      if (notice === undefined) {
        place.replaceChildren(problem);
        return;
      }
      // By itself, the error would look like that of the change.
      place.remove();
      say(said, `${notice || "Your change was made."} The page could not read the key afterwards: `, problem);
    }
  }

  function again(notice) {
    refreshed();
    if (body.isConnected) load(notice);
  }

  showInPanel(
    make("div", { class: "title" },
      make("h2", {}, make("code", {}, shown(key))),
      make("button", { type: "button", class: "not-while-editing", click: () => again() }, "Refresh")),
    body);
  load(firstNotice);
}

async function contentOf(key, again) {
  const [kv, obstacle] = await Promise.all([read(key), obstacleToChanges(key)]);
  return kv ? present(key, kv, obstacle, again) : deleted(key, obstacle, again);
}

/** Returns why the page offers no change of the key, or "". */
async function obstacleToChanges(key) {
  if (reading.serializable) return "To change this key, read the current values.";
  const rights = await readRights();
  return rights.mayChange(key) ? "" : `You may not change this key. ${rights.summary}`;
}

function present(key, kv, obstacle, again) {
  const value = fromBase64(kv.value);
  const facts = make("p", { class: "note not-while-editing" },
    `${size(value.length)} · version ${count(kv.version)}, written at revision ${count(kv.mod_revision)}`);
  if (kv.lease) addLease(facts, kv.lease);
  if (obstacle) return [facts, valueWithForms(value), obstacleNote(obstacle), history(key, kv, null)];
  const changes = new KeyChanges(key, { seen: kv }, again);
  const said = noticePlace();
  const view = make("div", {}, valueWithForms(value), said,
    make("div", { class: "actions" },
      make("button", { type: "button", click: () => showEditor(box, value, changes, closeEditor) }, "Edit"),
      make("button", { type: "button", class: "danger", click: () => trying(said, () => changes.remove(said)) }, "Delete")));
  const box = make("div", {}, view);

  /** A change in doubt may still arrive, so the view keeps `changes`, which can recognise it. */
  function closeEditor() {
    if (changes.isInDoubt) {
      box.replaceChildren(view);
      say(said, IN_DOUBT);
    } else {
      again();
    }
  }

  return [facts, box, history(key, kv, changes)];
}

/** Returns what the history still has of a key that does not exist. */
async function deleted(key, obstacle, again) {
  const { deletion, kv } = await lastDeletion(key);
  if (!kv) return [make("p", {}, "This key does not exist. If it was deleted, its values have been compacted.")];
  const last = [
    make("p", {}, `This key was deleted at revision ${count(deletion.mod_revision)}. Its last value was:`),
    valueWithForms(fromBase64(kv.value)),
  ];
  if (obstacle || isNamedAfterLease(kv)) return [...last, obstacleNote(obstacle || NOT_RESTORABLE), history(key, kv, null)];
  const changes = new KeyChanges(key, { former: kv }, again);
  const said = noticePlace();
  const restore = () => trying(said, () => changes.restore(kv, said));
  return [
    ...last, said,
    make("div", { class: "actions" }, make("button", { type: "button", click: restore }, "Restore")),
    history(key, kv, changes),
  ];
}

const obstacleNote = (text) => make("p", { class: "note actions" }, text);

async function addLease(facts, lease) {
  facts.append(` · lease ${BigInt(lease).toString(16)}`);
  try {
    const leftMs = await leaseLeftMs(lease);
    facts.append(leftMs === null ? ", which has ended" : `, which ends in ${period(leftMs)}`);
  } catch {
    // Without a leader, the time is unknown.
  }
}
