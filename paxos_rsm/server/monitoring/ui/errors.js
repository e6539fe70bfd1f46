/* The ways in which a request fails. etcd's API tells its errors apart only by their texts, which are read here alone. */

/** The request may have been executed. */
export class NoAnswer extends Error {
  constructor() {
    super("The server does not answer.");
  }
}

/** The server could not reach a leader in time. The request may have been executed. */
export class NoLeader extends Error {}

/** The server has not executed the request. */
export class Refusal extends Error {}
export class LoginNeeded extends Refusal {}
export class Denied extends Refusal {}
export class Compacted extends Refusal {}
export class LeaseEnded extends Refusal {}
export class TooManyOperations extends Refusal {}

const KINDS = [
  // A certificate may name a user that does not exist.
  [/user name is empty|user name not found|invalid auth token|revision of auth store is old/, LoginNeeded, "Log in first."],
  [/permission denied/, Denied, "You may not do this."],
  [/no leader|timed out/, NoLeader, "The server cannot reach a leader."],
  [/has been compacted/, Compacted, "The history has just been compacted. Try again."],
  [/lease not found/, LeaseEnded, "The key's lease has just ended. Try again."],
  [/too many operations/, TooManyOperations, "The request has too many operations."],
  [/authentication failed/, Refusal, "The name or the password is wrong."],
  [/verify-only key/, Refusal, "This server cannot sign tokens. Log in at a server that has the private key."],
  [/request is too large/, Refusal, "The key or its value is too large. Shorten it, or raise --max-request-bytes."],
  [/database space exceeded/, Refusal, "The store is full. Compact its history, delete keys or raise --quota-backend-bytes."],
];
const REFUSING_STATUSES = [400, 401, 403, 404, 412, 413, 429];

/** Returns the error for a server's message, and for its HTTP status if it has one. */
export function errorOf(message, status) {
  for (const [pattern, Kind, text] of KINDS) {
    if (pattern.test(message)) return new Kind(text);
  }
  return REFUSING_STATUSES.includes(status) ? new Refusal(message) : new Error(message);
}
