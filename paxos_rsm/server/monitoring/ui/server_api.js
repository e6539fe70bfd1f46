/* Requests to the server that the page comes from. The token of a login is kept here, in memory only. */

import { LoginNeeded, NoAnswer, errorOf } from "./errors.js";

const OVERVIEW_MS = 10_000;
const CALL_MS = 30_000; // the first call loads the JSON API, which takes long on a busy server
const UNREACHABLE_STATUSES = [502, 503, 504];

let token = "";
let user = null; // null: not known yet; "": the cluster has no access control
let usersRequests = new AbortController();

const silence = () => { throw new NoAnswer(); };

async function ask(path, body, timeoutMs, used = token) {
  const signal = AbortSignal.any([AbortSignal.timeout(timeoutMs), usersRequests.signal]);
  const request = { headers: used ? { Authorization: used } : {}, signal };
  if (body !== undefined) Object.assign(request, { method: "POST", body });
  const tokenBefore = token;
  const response = await fetch(path, request).catch(silence);
  if (response.ok) return response;
  const error = await errorIn(response);
  if (error instanceof LoginNeeded && token !== tokenBefore) return ask(path, body, timeoutMs); // logged in meanwhile
  throw error;
}

async function errorIn(response) {
  const { status, headers } = response;
  let message = (await response.text().catch(silence)).trim();
  // Only a proxy answers with a web page, or with nothing.
  if (!message || headers.get("Content-Type")?.startsWith("text/html")) {
    if (UNREACHABLE_STATUSES.includes(status)) return new NoAnswer();
    return errorOf(`A proxy answered with status ${status}.`, status);
  }
  try {
    const answer = JSON.parse(message);
    message = answer.message ?? answer.error?.message ?? answer.error ?? message;
  } catch {
    // It is plain text.
  }
  return errorOf(message, status);
}

async function send(path, request, timeoutMs, used = token) {
  const response = await ask(path, request && JSON.stringify(request), timeoutMs, used);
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
        if (!result) throw errorOf(error.message);
        yield result;
      }
    }
  } finally {
    reader.cancel().catch(() => {});
  }
}

/** Returns what the server knows of the cluster: OverviewResponse in protos/paxos_rsm/v1/admin.proto. */
export async function overview() {
  const answer = await send("overview", undefined, OVERVIEW_MS);
  user = answer.user ?? "";
  return answer;
}

/** Returns the entries up to `slot`, newest first: LogResponse in the same file. Slot 0 is the newest. */
export const logPage = (slot) => send(`log?slot=${slot}`, undefined, CALL_MS);

/** Calls a method of etcd's JSON API, such as `kv/range`. */
export const call = (method, request) => send(`v3/${method}`, request, CALL_MS);

/** Returns the name in the login or in the certificate, or "" without access control. */
export async function userName() {
  if (user === null) await overview();
  return user;
}

/** Whether the page has worked for another user than this one. */
export const isOtherUser = (name) => Boolean(user) && name !== user;

/** Ends the requests of another user, so that this one neither sees their answers nor continues their changes. */
export async function logIn(name, password) {
  const answer = await send("v3/auth/authenticate", { name, password }, CALL_MS, "");
  if (isOtherUser(name)) {
    usersRequests.abort();
    usersRequests = new AbortController();
  }
  token = answer.token;
  user = name;
}
