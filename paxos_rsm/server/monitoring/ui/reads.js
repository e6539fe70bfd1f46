/* Reads one key or lease. A version of a key, `kv`, is a KeyValue of etcd's JSON API. */

import { toBase64 } from "./bytes.js";
import { Compacted } from "./errors.js";
import { call } from "./server_api.js";

/** Part of all reads for display. `serializable`: the server answers from its own copy, which may be old. */
export const reading = { serializable: false };

/** Returns a key with its metadata, or undefined. `revision`: as it was then. */
export async function read(key, revision = 0) {
  const { kvs = [] } = await call("kv/range", { ...reading, key: toBase64(key), revision: String(revision) });
  return kvs[0];
}

/** Returns `{kv, revision}`: the key, never from an old copy, and the revision of the store. */
export async function readCurrent(key) {
  const { kvs = [], header } = await call("kv/range", { key: toBase64(key) });
  return { kv: kvs[0], revision: BigInt(header.revision) };
}

/** Returns a key as it was before a revision, or undefined if it did not exist then or that is compacted. */
export async function before(key, revision) {
  try {
    return await read(key, BigInt(revision) - 1n);
  } catch (error) {
    if (error instanceof Compacted) return undefined;
    throw error;
  }
}

/** Returns the milliseconds that a lease has left, or null if it has ended. */
export async function leaseLeftMs(lease) {
  const { TTL = 0 } = await call("lease/timetolive", { ID: lease });
  return Number(TTL) < 0 ? null : Number(TTL) * 1000;
}

/** The keys of locks, elections and groups are named like this, but other keys may be too. */
export function isNamedAfterLease({ key, lease }) {
  return Boolean(lease) && atob(key).endsWith(`/${BigInt(lease).toString(16)}`);
}
