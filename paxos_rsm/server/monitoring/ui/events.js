/* Reads past changes with a watch. They stay in the history until it is compacted. */

import { toBase64 } from "./bytes.js";
import { Compacted, errorOf } from "./errors.js";
import { stream } from "./server_api.js";

/** Yields the events in a range, `{key, range_end}` in base64, from revision `since` on, the oldest first.
 *
 * Throws Compacted, with the `revision` at which the history continues, if the store does not have `since`.
 */
export async function* eventsSince(range, since, filters = []) {
  const create_request = { ...range, start_revision: String(since), filters, fragment: true };
  // The server reports progress after the whole history.
  for await (const answer of stream("watch", [{ create_request }, { progress_request: {} }])) {
    if (answer.compact_revision) {
      throw Object.assign(new Compacted("The history has been compacted."), { revision: BigInt(answer.compact_revision) });
    }
    if (answer.canceled) throw errorOf(answer.cancel_reason);
    if (!answer.created && !answer.events) return;
    yield* answer.events ?? [];
  }
}

/** Yields the events of a key after a revision, or none if that is compacted. */
export async function* eventsAfter(key, revision) {
  try {
    yield* eventsSince({ key: toBase64(key) }, revision + 1n);
  } catch (error) {
    if (!(error instanceof Compacted)) throw error;
  }
}
