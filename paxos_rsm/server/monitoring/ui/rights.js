/* What the user may do, as far as the server tells users about their own roles. */

import { after, compare, fromBase64, prefixEnd, shown } from "./bytes.js";
import { call, userName } from "./server_api.js";
import { listed } from "./words.js";

const NO_END = Uint8Array.of(0);
const ALL_KEYS = { key: NO_END, end: NO_END };

/** Ranges are `{key, end}`; `end` is empty for a single key. */
class Rights {
  constructor(user, readable, writable) {
    this.user = user;
    this.readable = readable;
    this.writable = writable;
  }

  /** A change needs both rights, because it compares the key's version. */
  mayChange(key) {
    return [this.readable, this.writable].every((ranges) => ranges.some((range) => contains(range, key)));
  }

  /** Where two ranges overlap, they share the first key of one of them. */
  get mayChangeAny() {
    return [...this.readable, ...this.writable].some(({ key }) => this.mayChange(key));
  }

  get summary() {
    const names = (ranges) => listed([...new Set(ranges.map(rangeName))]) || "no key";
    const text = `The user ${this.user} may read ${names(this.readable)}, and may write ${names(this.writable)}`;
    const sentence = text.endsWith("…") ? text : `${text}.`;
    if (this.writable.every(({ key }) => this.mayChange(key))) return sentence;
    return `${sentence} This page changes only keys that the user may also read.`;
  }
}

/** Asks the server for the user's current rights. */
export async function readRights() {
  const user = await userName();
  const unlimited = new Rights(user, [ALL_KEYS], [ALL_KEYS]);
  if (!user) return unlimited;
  const { roles = [] } = await call("auth/user/get", { name: user });
  if (roles.includes("root")) return unlimited;
  const answers = await Promise.all(roles.map((role) => call("auth/role/get", { role })));
  const permissions = answers.flatMap(({ perm = [] }) => perm);
  const rangesExcept = (type) => permissions.filter(({ permType = "READ" }) => permType !== type)
    .map((each) => ({ key: fromBase64(each.key), end: fromBase64(each.range_end) }));
  return new Rights(user, rangesExcept("WRITE"), rangesExcept("READ"));
}

const isEndless = ({ end }) => compare(end, NO_END) === 0;

function contains(range, key) {
  if (compare(key, range.key) < 0) return false;
  return isEndless(range) || compare(key, range.end.length ? range.end : after(range.key)) < 0;
}

export const isPrefix = ({ key, end }) => compare(end, prefixEnd(key)) === 0;

export function rangeName(range) {
  const { key, end } = range;
  if (!end.length) return shown(key);
  if (isPrefix(range)) return `${shown(key)}…`;
  if (!isEndless(range)) return `${shown(key)} to before ${shown(end)}`;
  return compare(key, ALL_KEYS.key) === 0 ? "all keys" : `${shown(key)} to the last key`;
}
