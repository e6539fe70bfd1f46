/* Finds deleted keys. Their old versions stay in the history until it is compacted. */

import { fromBase64 } from "./bytes.js";
import { call, reading, stream } from "./server_api.js";

const KEYS_AT_ONCE = 100; // a transaction may have 128 operations, unless --max-txn-ops is lower

/** Returns the deletions in a range, `{key, range_end}` in base64, as `{key, mod_revision}`, the newest first.
 *
 * It looks at the history from revision `since` on, or at what has not been compacted.
 */
export async function deletions(range, since = 1) {
  const create_request = { ...range, start_revision: String(since), filters: ["NOPUT"], fragment: true };
  const found = [];
  // The server reports progress after the whole history.
  for await (const answer of stream("watch", [{ create_request }, { progress_request: {} }])) {
    if (answer.compact_revision) return deletions(range, answer.compact_revision);
    if (answer.canceled) throw new Error(answer.cancel_reason);
    if (!answer.created && !answer.events) break;
    found.push(...(answer.events ?? []).map((event) => event.kv));
  }
  return found.reverse();
}

/** Returns up to `most` keys of a range that were deleted since a revision and do not exist now, the newest first. */
export async function deletedKeys(range, since, most) {
  const candidates = [...new Set((await deletions(range, since)).map((kv) => kv.key))];
  const found = [];
  for (let at = 0; at < candidates.length && found.length < most; at += KEYS_AT_ONCE) {
    found.push(...await missing(candidates.slice(at, at + KEYS_AT_ONCE)));
  }
  return found.slice(0, most).map(fromBase64);
}

/** Returns the keys that do not exist. Splits a transaction that has too many operations. */
async function missing(keys) {
  const reads = keys.map((each) => ({ request_range: { ...reading, key: each, count_only: true } }));
  try {
    const { responses } = await call("kv/txn", { success: reads });
    return keys.filter((_, index) => !responses[index].response_range.count);
  } catch (error) {
    if (keys.length === 1 || !error.message.includes("too many operations")) throw error;
    const half = keys.length >> 1;
    return [...await missing(keys.slice(0, half)), ...await missing(keys.slice(half))];
  }
}
