/* Leads the user through a change of a key: asks first, shows that it is pending, and says what happened. */

import { asText, fromBase64, shownBriefly } from "./bytes.js";
import { lastDeletion } from "./deletions.js";
import { make } from "./dom.js";
import { Denied } from "./errors.js";
import { failure } from "./feedback.js";
import { jsonError } from "./json_text.js";
import { KeyWriter, Outcome } from "./key_writer.js";
import { pending, say } from "./panel.js";
import { confirmed } from "./questions.js";
import { isNamedAfterLease, leaseLeftMs } from "./reads.js";
import { readRights } from "./rights.js";
import { valueSheet } from "./values.js";
import { period } from "./words.js";

export const NOT_RESTORABLE = "This key was named after its lease, as the keys of locks, elections and groups are. "
  + "The page does not restore such keys, because that could bring back a released lock.";
const LIKE_A_LOCK = "This key is named after its lease, as the keys of locks, elections and groups are.";
const DELETES_LOCK = `${LIKE_A_LOCK} If you delete it, its holder loses the lock or its place, `
  + "and another client may take over while the holder is still working.";
const CHANGES_LOCK = `${LIKE_A_LOCK} Other clients rely on its value, such as the name of the holder.`;
const REFRESH = "Refresh to see the key as it is now.";

/** The changes that one view makes to a key. Each method shows its progress and its failure in `place`.
 *
 * `seen` is the version that the view shows, or undefined. `former` is the last version of a key that does not exist.
 * `done` is called after a change, with a notice that may be empty.
 */
export class KeyChanges {
  #writer;
  #former;
  #done;

  constructor(key, { seen, former }, done) {
    this.key = key;
    this.#writer = new KeyWriter(key, seen);
    this.#former = former;
    this.#done = done;
  }

  /** Whether an unconfirmed change may have been made, or may still be made. */
  get isInDoubt() {
    return this.#writer.isInDoubt;
  }

  /** Writes a draft. After a conflict it shows the key's new state, which the next call replaces. */
  async save(bytes, place) {
    const refusal = await this.#write(bytes, this.#former, place);
    if (!refusal) return;
    const { reason, present, former } = refusal;
    this.#writer = new KeyWriter(this.key, present);
    this.#former = former;
    if (present) {
      const value = valueSheet(fromBase64(present.value));
      say(place, `${reason} The key now has:`, value, "Save again to replace it with your value.");
    } else {
      say(place, `${reason} Save again to create it.`);
    }
  }

  /** Writes the value of an earlier version. */
  async restore(kv, place) {
    const former = this.#former?.lease ? this.#former : kv;
    const refusal = await this.#write(fromBase64(kv.value), former, place);
    if (refusal) say(place, `${refusal.reason} ${REFRESH}`);
  }

  async create(bytes, place) {
    const refusal = await this.#change(bytes, undefined, place);
    if (!refusal) return;
    if (!refusal.present) {
      this.#writer = new KeyWriter(this.key, undefined);
      say(place, `${refusal.reason} Create it again only if you need it a second time.`);
      return;
    }
    const reason = refusal.outcome === Outcome.CONFLICT ? "This key exists already." : refusal.reason;
    say(place, `${reason} Open it to change it.`);
  }

  async remove(place) {
    const warning = isNamedAfterLease(this.#writer.seen) ? DELETES_LOCK : "";
    if (!(await confirmed(`Delete ${shownBriefly(this.key)}?`, "Delete", { warning, isDangerous: true }))) return;
    const refusal = await this.#change(null, undefined, place);
    if (!refusal) return;
    if (refusal.present) say(place, `${refusal.reason} ${REFRESH}`);
    else this.#done("The key was already gone.");
  }

  /** Asks, and then writes. A key that no longer exists gets the lease of its `former` version, if that still exists. */
  async #write(bytes, former, place) {
    const { seen } = this.#writer;
    if (seen || !former?.lease) {
      const warnings = [seen && isNamedAfterLease(seen) ? CHANGES_LOCK : "", jsonWarning(seen, bytes)];
      const isAgreed = await this.#ask(bytes, "Write", { note: leaseNote(seen, former), warning: warnings.join(" ").trim() });
      return isAgreed ? this.#change(bytes, undefined, place) : null;
    }
    if (isNamedAfterLease(former)) {
      say(place, NOT_RESTORABLE);
      return null;
    }
    const leftMs = await pending(place, "Checking the key's lease…", () => leaseLeftMs(former.lease));
    if (!place.isConnected) return null;
    if (leftMs === null) {
      const warning = "The key had a lease, which has ended. Without a lease, the key is permanent and never expires.";
      const isAgreed = await this.#ask(bytes, "Write without a lease", { warning });
      return isAgreed ? this.#change(bytes, undefined, place) : null;
    }
    const note = `The key gets its lease back, which ends in ${period(leftMs)}.`;
    const isAgreed = await this.#ask(bytes, "Write", { note });
    return isAgreed ? this.#change(bytes, former.lease, place) : null;
  }

  #ask(bytes, action, { note, warning }) {
    const details = [valueSheet(bytes), note ? make("p", {}, note) : null];
    return confirmed(`Write this value to ${shownBriefly(this.key)}?`, action, { warning, details });
  }

  /** Returns a refusal, `{outcome, reason, present, former}`, if the key has changed. Handles all other outcomes. */
  async #change(bytes, lease, place) {
    let result;
    try {
      result = await pending(place, bytes ? "Saving…" : "Deleting…", async () =>
        this.#withReason(await this.#writer.change(bytes, lease), bytes));
    } catch (error) {
      const state = this.#writer.isInDoubt
        ? "It is not known whether your change was made. If you try again, the page checks that first."
        : "Nothing was changed.";
      say(place, `${state} `, await this.#failure(error, lease));
      return null;
    }
    switch (result.outcome) {
      case Outcome.DONE:
        this.#done("");
        return null;
      case Outcome.DONE_UNANSWERED:
        this.#done(`The server's answer was lost, but ${bytes ? "your value was written" : "the key was deleted"}.`);
        return null;
      case Outcome.NOT_YET: {
        const state = result.present ? "is unchanged so far" : "does not exist now";
        say(place, `The server has not confirmed your change, and the key ${state}. Try again.`);
        return null;
      }
      default:
        return result;
    }
  }

  async #failure(error, lease) {
    if (error instanceof Denied && lease && (await readRights()).mayChange(this.key)) {
      return "The key's lease also has keys that you may not write, so you may not use that lease.";
    }
    return failure(error, "You may not change this key.");
  }

  /** Adds the words for a key that has changed, and its `former` version if it is gone. */
  async #withReason(result, bytes) {
    const { outcome, present } = result;
    if (![Outcome.EARLIER_DONE, Outcome.REPLACED, Outcome.CONFLICT].includes(outcome)) return result;
    const former = present ?? (await lastDeletion(this.key)).kv ?? this.#writer.seen;
    const hasExpired = !present && Boolean(former?.lease) && (await leaseLeftMs(former.lease)) === null;
    const refused = `it was not ${bytes ? "written" : "deleted"}`;
    let reason;
    if (outcome === Outcome.EARLIER_DONE) {
      reason = "Your earlier change was made, although its answer was lost. This one was not made.";
    } else if (outcome === Outcome.REPLACED) {
      reason = `Your unconfirmed change was made, but the key ${present ? "has changed" : "has gone"} since.`;
    } else if (hasExpired) {
      reason = `The key's lease has expired or was revoked, and the key is gone, so ${refused}.`;
    } else {
      reason = `Somebody else has ${present ? "changed" : "deleted"} this key meanwhile, so ${refused}.`;
    }
    const expiry = present ? await expiryChange(this.#writer.seen ?? this.#former, present) : "";
    return { ...result, reason: `${reason} ${expiry}`.trim(), former };
  }
}

/** A write never changes the lease of an existing key, even if it restores a version that had another one. */
function leaseNote(current, restored) {
  if (current?.lease) return "The key keeps its lease, and expires with it.";
  return restored?.lease ? "The key no longer has a lease, and stays permanent." : "";
}

/** Says how the expiry of a key differs from that of the version that the user knows, if there is one. */
async function expiryChange(known, present) {
  if (present.lease === known?.lease) return "";
  if (!present.lease) return "Its lease was removed, so it no longer expires.";
  const change = known?.lease ? "It has another lease now" : "It has a lease now";
  const leftMs = await leaseLeftMs(present.lease);
  if (leftMs === null) return `${change}, which has just expired.`;
  return `${change}, and expires in ${period(leftMs)} unless that is renewed.`;
}

/** Returns a warning if `bytes` would replace JSON with something else. */
function jsonWarning(current, bytes) {
  if (!current || jsonError(asText(fromBase64(current.value)))) return "";
  const error = jsonError(asText(bytes));
  return error && `The current value is JSON, but the new value is not valid JSON. ${error}.`;
}
