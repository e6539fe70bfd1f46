/* Reads past changes with a watch. They stay in the history until it is compacted. */

import { fromBase64, prefixEnd, toBase64 } from "./bytes.js";
import { Compacted, errorOf } from "./errors.js";
import { stream } from "./server_api.js";

const WATCHED_BYTES_MAX = 90_000; // both ends of a range in base64 must fit the 256 KiB of a request on a stream

/** Yields the events in a range, `{key, range_end}` in base64, from revision `since` on, the oldest first.
 *
 * Throws Compacted, with the `revision` at which the history continues, if the store does not have `since`.
 */
export async function* eventsSince(range, since, filters = []) {
  const create_request = { ...watchable(range), start_revision: String(since), filters, fragment: true };
  // The server reports progress after the whole history.
  for await (const answer of stream("watch", [{ create_request }, { progress_request: {} }])) {
    if (answer.compact_revision) {
      throw Object.assign(new Compacted("The history has been compacted."), { revision: BigInt(answer.compact_revision) });
    }
    if (answer.canceled) throw errorOf(answer.cancel_reason);
    if (!answer.created && !answer.events) return;
    yield* (answer.events ?? []).filter(({ kv }) => range.range_end || kv.key === range.key);
  }
}

/** Returns the range to watch. A single key that is too long for a request is found by its beginning. */
function watchable(range) {
  const key = fromBase64(range.key);
  if (range.range_end || key.length <= WATCHED_BYTES_MAX) return range;
  const beginning = key.subarray(0, WATCHED_BYTES_MAX);
  return { key: toBase64(beginning), range_end: toBase64(prefixEnd(beginning)) };
}

/** Yields the events of a key after a revision, or none if that is compacted. */
export async function* eventsAfter(key, revision) {
  try {
    yield* eventsSince({ key: toBase64(key) }, revision + 1n);
  } catch (error) {
    if (!(error instanceof Compacted)) throw error;
  }
}
