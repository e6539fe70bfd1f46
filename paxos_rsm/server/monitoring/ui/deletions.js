/* Finds deleted keys. A deletion is `{key, mod_revision}`, and a range is `{key, range_end}`, with keys in base64. */

import { fromBase64, toBase64 } from "./bytes.js";
import { Compacted, TooManyOperations } from "./errors.js";
import { eventsSince } from "./events.js";
import { before, isQueueEntry, reading } from "./reads.js";
import { call } from "./server_api.js";

const KEYS_AT_ONCE = 100; // a transaction may have 128 operations, unless --max-txn-ops is lower
const MAY_END_IN_LEASE = /\/-?[0-9a-f]{1,16}$/;

/** Returns the deletions after revision `since`, or after the last compaction, the newest first. */
export async function deletions(range, since = 1n) {
  const found = [];
  try {
    for await (const event of eventsSince(range, since, ["NOPUT"])) found.push(event.kv);
  } catch (error) {
    if (error instanceof Compacted) return deletions(range, error.revision);
    throw error;
  }
  // If the store was compacted at `since`, a key that was deleted then has no value left.
  return found.filter((deletion) => BigInt(deletion.mod_revision) > since).reverse();
}

/** Returns `{deletion, kv}`: the last deletion of a key and the version before it. Either may be undefined. */
export async function lastDeletion(key) {
  const [deletion] = await deletions({ key: toBase64(key) });
  return { deletion, kv: deletion && await before(key, deletion.mod_revision) };
}

/** Returns up to `most` keys that were deleted since a revision and do not exist now, the newest first.
 *
 * Leaves out released locks.
 */
export async function deletedKeys(range, since, most) {
  const newest = new Map();
  for (const deletion of await deletions(range, since)) {
    if (!newest.has(deletion.key)) newest.set(deletion.key, deletion);
  }
  const candidates = [...newest.values()];
  const found = [];
  for (let at = 0; at < candidates.length && found.length < most; at += KEYS_AT_ONCE) {
    const batch = await withoutLocks(candidates.slice(at, at + KEYS_AT_ONCE));
    const answers = await readAll(batch.map(({ key }) => ({ key, count_only: true })));
    found.push(...batch.filter((_, index) => !answers[index].count));
  }
  return found.slice(0, most).map(({ key }) => fromBase64(key));
}

/** A deletion does not name the key's lease, so this reads the version before it. */
async function withoutLocks(batch) {
  const suspects = batch.filter(({ key }) => MAY_END_IN_LEASE.test(atob(key)));
  const answers = await readAll(suspects.map(({ key, mod_revision }) =>
    ({ key, revision: String(BigInt(mod_revision) - 1n), keys_only: true })));
  const locks = new Set(answers.flatMap(({ kvs = [] }) => kvs).filter(isQueueEntry).map((kv) => kv.key));
  return batch.filter(({ key }) => !locks.has(key));
}

/** Returns the answers to range requests. Splits a transaction that has too many operations. */
async function readAll(requests) {
  if (!requests.length) return [];
  try {
    const success = requests.map((request) => ({ request_range: { ...reading, ...request } }));
    const { responses } = await call("kv/txn", { success });
    return responses.map((response) => response.response_range);
  } catch (error) {
    if (requests.length === 1 || !(error instanceof TooManyOperations)) throw error;
    const half = requests.length >> 1;
    return [...await readAll(requests.slice(0, half)), ...await readAll(requests.slice(half))];
  }
}
