/* Requests to the server that the page comes from. The token of a login is kept here, in memory only. */

import { fromText, toBase64 } from "./bytes.js";

const OVERVIEW_MS = 10_000;
const CALL_MS = 30_000; // the first call loads the JSON API, which takes long on a busy server
const NEED_LOGIN = /user name is empty|invalid auth token|revision of auth store is old/;

let token = "";

/** Part of all reads. `serializable`: the server answers from its own copy, which may be old, without the leader. */
export const reading = { serializable: false };

/** The server refuses this request without a login. */
export class LoginNeeded extends Error {}

const silence = () => { throw new Error("The server does not answer."); };

async function ask(path, body, patienceMs) {
  const used = token;
  const request = { headers: used ? { Authorization: used } : {}, signal: AbortSignal.timeout(patienceMs) };
  if (body !== undefined) Object.assign(request, { method: "POST", body });
  const response = await fetch(path, request).catch(silence);
  if (response.ok) return response;
  let message = (await response.text().catch(silence)).trim() || `The server answered with status ${response.status}.`;
  try {
    const answer = JSON.parse(message);
    message = answer.message ?? answer.error ?? message;
  } catch {
    // It is plain text.
  }
  if (!NEED_LOGIN.test(message)) throw new Error(message);
  if (used === token) throw new LoginNeeded(message);
  return ask(path, body, patienceMs); // the user has logged in meanwhile
}

async function send(path, request, patienceMs) {
  const response = await ask(path, request && JSON.stringify(request), patienceMs);
  return response.json().catch(silence);
}

/** Yields the answers of a streaming method, such as `watch`. The call ends when the caller leaves the loop. */
export async function* stream(method, requests) {
  const response = await ask(`v3/${method}`, requests.map((each) => JSON.stringify(each)).join("\n"), CALL_MS);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let waiting = "";
  try {
    for (;;) {
      const { done, value } = await reader.read().catch(silence);
      if (done) silence();
      const lines = (waiting + value).split("\n");
      waiting = lines.pop();
      for (const { result, error } of lines.map((line) => JSON.parse(line))) {
        if (!result) throw new Error(error.message);
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** Returns what the server knows of the cluster: OverviewResponse in protos/paxos_rsm/v1/admin.proto. */
export const overview = () => send("overview", undefined, OVERVIEW_MS);

/** Returns the entries up to `slot`, newest first: LogResponse in the same file. Slot 0 is the newest. */
export const logPage = (slot) => send(`log?slot=${slot}`, undefined, CALL_MS);

/** Calls a method of etcd's JSON API, such as `kv/range`. */
export const call = (method, request) => send(`v3/${method}`, request, CALL_MS);

export async function logIn(name, password) {
  token = "";
  ({ token } = await call("auth/authenticate", { name, password }));
}

/** Returns a key with its metadata, or undefined. `revision`: as it was then. */
export async function read(key, revision = 0) {
  const { kvs = [] } = await call("kv/range", { ...reading, key: toBase64(key), revision: String(revision) });
  return kvs[0];
}

/** Writes or deletes (`value` null) a key, if it was last changed at `revision`; 0: if it does not exist.
 *
 * Returns whether it was done.
 */
export async function change(key, value, revision) {
  const name = toBase64(key);
  const put = { key: name, value: toBase64(value ?? fromText("")), ignore_lease: Boolean(Number(revision)) };
  const { succeeded = false } = await call("kv/txn", {
    compare: [{ key: name, target: "MOD", result: "EQUAL", mod_revision: String(revision) }],
    success: [value === null ? { request_delete_range: { key: name } } : { request_put: put }],
  });
  return succeeded;
}
