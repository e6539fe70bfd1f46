/* Reads the keys as folders, one level at a time, like `paxos-rsm ls`. */

import { after, fromBase64, prefixEnd, toBase64 } from "./bytes.js";
import { call } from "./server_api.js";

const SLASH = 0x2f;

/** Returns the folders that contain a key, the outermost first. Each is the key up to one of its slashes. */
export const foldersOf = (key) => [...key.keys()].filter((at) => key[at] === SLASH).map((at) => key.subarray(0, at + 1));

/** Returns the first `limit` entries of a range as `{name, isFolder}`, and the key at which the next page starts.
 *
 * A slash ends a folder's name, unless it is among the first `known` bytes of the key.
 */
export async function readLevel(range, known, limit) {
  const entries = [];
  for (let start = range.key; ;) {
    const { kvs = [], more } = await call("kv/range", { ...range, key: start, limit: String(limit + 1), keys_only: true });
    for (const key of kvs.map((kv) => fromBase64(kv.key))) {
      const slash = key.indexOf(SLASH, known), isFolder = slash >= 0;
      const name = isFolder ? key.subarray(0, slash + 1) : key;
      const end = toBase64(isFolder ? prefixEnd(name) : after(name));
      if (end === start) continue; // another key of the same folder
      if (entries.length === limit) return { entries, next: fromBase64(start) };
      entries.push({ name, isFolder });
      start = end;
    }
    if (!more) return { entries, next: null };
  }
}
