/* Changes a key without overwriting what the user has not seen, and finds out what became of a change. */

import { toBase64 } from "./bytes.js";
import { Refusal } from "./errors.js";
import { eventsAfter } from "./events.js";
import { readCurrent } from "./reads.js";
import { call } from "./server_api.js";

export const Outcome = Object.freeze({
  DONE: "done",
  DONE_UNANSWERED: "done, but the answer was lost",
  NOT_YET: "unanswered, and the key is unchanged",
  EARLIER_DONE: "refused, because an earlier unanswered change was made",
  REPLACED: "an unanswered change was made, and the key has changed again",
  CONFLICT: "refused, because the key has changed",
});

/** Changes one version of a key, `seen`, which is undefined if the key does not exist.
 *
 * Every request compares that version, so a change is safe to repeat. A missing key has no version, and may have been
 * created and deleted meanwhile. Only its history shows that, so the writer reads it before it repeats a change.
 */
export class KeyWriter {
  /** The changes that may have been made, as `{value, lease, after}`. The key was unchanged at the revision `after`. */
  #attempts = [];

  constructor(key, seen) {
    this.key = key;
    this.seen = seen;
  }

  /** After an error: whether a change may have been made. */
  get isInDoubt() {
    return this.#attempts.length > 0;
  }

  /** Writes `bytes`, or deletes the key if they are null. An existing key keeps its lease, and a new one gets `lease`.
   *
   * Returns `{outcome, present}`. `present` is the key's current version, unless the outcome is DONE.
   */
  async change(bytes, lease) {
    const value = bytes && toBase64(bytes);
    const { kv, revision } = await readCurrent(this.key);
    const earlier = await this.#examine(value, kv);
    if (earlier.outcome !== Outcome.NOT_YET) return earlier;
    this.#attempts.push({ value, lease: this.seen ? this.seen.lease : lease, after: revision });
    try {
      if (await this.#send(value, lease)) return { outcome: Outcome.DONE };
      // This may be no conflict: browsers send a request again if its connection breaks.
    } catch (error) {
      if (error instanceof Refusal) {
        this.#attempts.pop();
        throw error;
      }
    }
    return this.#examine(value, (await readCurrent(this.key)).kv);
  }

  #isSeen(kv) {
    return kv?.mod_revision === this.seen?.mod_revision;
  }

  async #send(value, lease) {
    const key = toBase64(this.key);
    const put = this.seen ? { key, value, ignore_lease: true } : { key, value, lease };
    const { succeeded = false } = await call("kv/txn", {
      compare: [{ key, target: "MOD", result: "EQUAL", mod_revision: this.seen?.mod_revision ?? "0" }],
      success: [value === null ? { request_delete_range: { key } } : { request_put: put }],
    });
    return succeeded;
  }

  async #examine(value, present) {
    return { outcome: await this.#outcomeOf(value, present), present };
  }

  async #outcomeOf(value, present) {
    if (present && this.#isSeen(present)) return Outcome.NOT_YET;
    const made = this.#attempts.find((attempt) => isResultOf(attempt, present));
    if (made) return made.value === value ? Outcome.DONE_UNANSWERED : Outcome.EARLIER_DONE;
    for (const attempt of this.#attempts) {
      if (await this.#isInHistory(attempt)) return Outcome.REPLACED;
    }
    return this.#isSeen(present) ? Outcome.NOT_YET : Outcome.CONFLICT;
  }

  /** An attempt can only be the next change of an existing key, but any creation of a missing one. */
  async #isInHistory(attempt) {
    for await (const { type, kv } of eventsAfter(this.key, attempt.after)) {
      const isResult = isResultOf(attempt, type === "DELETE" ? undefined : kv);
      if (this.seen) return isResult;
      if (kv.version === "1" && isResult) return true;
    }
    return false;
  }
}

/** Whether an attempt leaves the key as this version, which is undefined for a missing key. */
function isResultOf({ value, lease }, kv) {
  if (!kv) return value === null;
  return value === (kv.value ?? "") && lease === kv.lease;
}
