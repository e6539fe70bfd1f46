/* Finds deleted keys. A deletion is `{key, mod_revision}`, and a range is `{key, range_end}`, with keys in base64. */

import { fromBase64, toBase64 } from "./bytes.js";
import { Compacted, TooManyOperations } from "./errors.js";
import { eventsSince } from "./events.js";
import { before, isNamedAfterLease, reading } from "./reads.js";
import { call } from "./server_api.js";

const KEYS_AT_ONCE = 100; // a transaction may have 128 operations, unless --max-txn-ops is lower
const MAY_END_IN_LEASE = /\/-?[0-9a-f]{1,16}$/;

/** Returns the deletions after a revision, the newest first. Throws Compacted if the store does not have it. */
async function deletionsAfter(range, revision) {
  const found = [];
  for await (const event of eventsSince(range, revision, ["NOPUT"])) found.push(event.kv);
  // If the store was compacted at this revision, a key that was deleted then has no value left.
  return found.filter((deletion) => BigInt(deletion.mod_revision) > revision).reverse();
}

/** Returns all deletions since the last compaction, the newest first. A watch from there crosses every gap. */
export async function deletions(range) {
  for (let oldest = 1n; ;) {
    try {
      return await deletionsAfter(range, oldest);
    } catch (error) {
      if (!(error instanceof Compacted)) throw error;
      oldest = error.revision;
    }
  }
}

/** Returns `{found, isWhole}`: the deletions after a revision, or all of them if the store does not have it. */
async function recentDeletions(range, revision) {
  try {
    if (revision > 1n) return { found: await deletionsAfter(range, revision), isWhole: false };
  } catch (error) {
    // The revision may be in the gap that a restore leaves. The history before the gap is still there.
    if (!(error instanceof Compacted)) throw error;
  }
  return { found: await deletions(range), isWhole: true };
}

/** Returns `{deletion, kv}`: the last deletion of a key and the version before it. Either may be undefined. */
export async function lastDeletion(key) {
  const [deletion] = await deletions({ key: toBase64(key) });
  return { deletion, kv: deletion && await before(key, deletion.mod_revision) };
}

/** Returns `{keys, isWhole}`: up to `most` keys that were deleted after a revision and do not exist now.
 *
 * The newest is first, and keys named after their lease are left out.
 * `isWhole`: the search has covered the whole history.
 */
export async function deletedKeys(range, since, most) {
  const { found: recent, isWhole } = await recentDeletions(range, since);
  const newest = new Map();
  for (const deletion of recent) {
    if (!newest.has(deletion.key)) newest.set(deletion.key, deletion);
  }
  const candidates = [...newest.values()];
  const found = [];
  for (let at = 0; at < candidates.length && found.length < most; at += KEYS_AT_ONCE) {
    const batch = await withoutLeaseNames(candidates.slice(at, at + KEYS_AT_ONCE));
    const answers = await readAll(batch.map(({ key }) => ({ key, count_only: true })));
    found.push(...batch.filter((_, index) => !answers[index].count));
  }
  return { keys: found.slice(0, most).map(({ key }) => fromBase64(key)), isWhole };
}

/** A deletion does not name the key's lease, so this reads the version before it. */
async function withoutLeaseNames(batch) {
  const suspects = batch.filter(({ key }) => MAY_END_IN_LEASE.test(atob(key)));
  const answers = await readAll(suspects.map(({ key, mod_revision }) =>
    ({ key, revision: String(BigInt(mod_revision) - 1n), keys_only: true })));
  const leftOut = new Set(answers.flatMap(({ kvs = [] }) => kvs).filter(isNamedAfterLease).map((kv) => kv.key));
  return batch.filter(({ key }) => !leftOut.has(key));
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
