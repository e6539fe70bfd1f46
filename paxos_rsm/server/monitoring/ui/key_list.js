/* The list of the key browser: one level of folders a page at a time, deleted keys, or the ranges that a user may read. */

import { address, kindOf } from "./addresses.js";
import { asText, compare, fromText, prefixEnd, shown, shownBriefly, toBase64 } from "./bytes.js";
import { deletedKeys } from "./deletions.js";
import { make } from "./dom.js";
import { Denied } from "./errors.js";
import { readLevel } from "./folders.js";
import { reading } from "./reads.js";
import { isPrefix, rangeName, readRights } from "./rights.js";
import { call } from "./server_api.js";
import { number, plural } from "./words.js";

const PAGE_KEYS = 50;
const LOOK_BACK = 100_000; // revisions in which deleted keys are looked for at first
const LOOK_BACK_FACTOR = 10n;
const ADDRESS_CHARS_MAX = 1_000_000; // browsers refuse much longer ones
const FIRST_KEY = Uint8Array.of(0);
const ONLY_BEGINNINGS = "The search matches only the beginning of a key, including its folders.";
const LEFT_OUT = "This leaves out keys named after their lease, as those of locks, elections and groups are.";

const status = (text) => make("p", { class: "note", role: "status" }, text);

/** Returns the content of the list for a view, in which the key `open` is marked. */
export async function keyList(view, open) {
  try {
    return await (view.deleted.length ? deleted(view, open) : present(view, open));
  } catch (error) {
    if (error instanceof Denied) return readableRanges(view);
    throw error;
  }
}

async function readableRanges(view) {
  const { readable, summary } = await readRights();
  if (!readable.length) return status(summary);
  return [
    status("You may not read all of these keys. You may read:"),
    make("ul", {}, readable.map((range) =>
      make("li", {}, make("a", { href: address({ ...kindOf(view), ...partsOf(range) }) }, rangeName(range))))),
  ];
}

function partsOf(range) {
  const { key, end } = range;
  if (!end.length) return { key };
  return isPrefix(range) ? { prefix: key } : { first: key, end };
}

/** Returns the range of a view as the server expects it. */
function rangeOf({ prefix, first, end }) {
  if (end.length) return { key: toBase64(first), range_end: toBase64(end) };
  return { key: toBase64(prefix.length ? prefix : FIRST_KEY), range_end: toBase64(prefixEnd(prefix)) };
}

async function present(view, open) {
  const { prefix, from } = view, range = { ...reading, ...rangeOf(view) };
  const start = from.length ? { key: toBase64(from) } : {};
  // A range has no folders, because the user may not be allowed to read all of a folder.
  const [all, { entries, next }] = await Promise.all([
    call("kv/range", { ...range, count_only: true }),
    readLevel({ ...range, ...start }, view.end.length ? Infinity : prefix.length, PAGE_KEYS),
  ]);
  let told = number(all.count) ? plural(all.count, "key") : noKeys(view);
  if (entries.some((entry) => entry.isFolder)) told += ", including those in folders";
  const toDeleted = address({ ...view, from: [], deleted: fromText(String(LOOK_BACK)) });
  return [
    status(told),
    links(entries, view, open),
    make("nav", { "aria-label": "Pages" },
      from.length ? make("a", { class: "button", href: address({ ...view, from: [] }) }, "First page") : null,
      next ? make("a", { class: "button", href: address({ ...view, from: next }) }, "Next page") : null,
      make("a", { class: "button", href: toDeleted }, "Deleted keys")),
  ];
}

function noKeys({ prefix, end }) {
  if (end.length) return "There is no such key.";
  return prefix.length ? `No key begins with this text. ${ONLY_BEGINNINGS}` : "The store is empty.";
}

async function deleted(view, open) {
  const range = rangeOf(view);
  const { header } = await call("kv/range", { ...reading, ...range, count_only: true });
  const revisions = BigInt(asText(view.deleted));
  const { keys, isWhole } = await deletedKeys(range, BigInt(header.revision) - revisions, PAGE_KEYS);
  const further = address({ ...view, deleted: fromText(String(revisions * LOOK_BACK_FACTOR)) });
  const place = isWhole ? "since the last compaction" : `in the last ${plural(revisions, "revision")}`;
  let told = `${keys.length ? plural(keys.length, "key") : "No key"} deleted ${place}.`;
  if (keys.length === PAGE_KEYS) told = `The last ${PAGE_KEYS} deleted keys. Type more of the beginning to find others.`;
  told += ` ${LEFT_OUT}`;
  if (!keys.length && view.prefix.length) told += ` ${ONLY_BEGINNINGS}`;
  return [
    status(told),
    links(keys.map((name) => ({ name })), view, open),
    make("nav", { "aria-label": "Pages" },
      make("a", { class: "button", href: address({ ...view, deleted: [] }) }, "Present keys"),
      !isWhole && keys.length < PAGE_KEYS ? make("a", { class: "button", href: further }, "Look further back") : null),
  ];
}

function links(entries, view, open) {
  const attributes = ({ name, isFolder }) => (isFolder
    ? { href: address({ ...kindOf(view), prefix: name }), class: "folder" }
    : { href: address({ ...view, key: name }), "aria-current": compare(name, open) === 0 ? "true" : null });
  return make("ul", {}, entries.map((entry) => make("li", {}, link(attributes(entry), label(entry.name, view.prefix)))));
}

function link(attributes, text) {
  if (attributes.href.length <= ADDRESS_CHARS_MAX) return make("a", attributes, text);
  return make("a", {}, text, make("p", { class: "note" }, "This name is too long for a browser. Use the command line."));
}

/** Dims the prefix, unless it is written differently within the name, as a space at its end is. */
function label(name, prefix) {
  const text = shownBriefly(name);
  const known = text.startsWith(shown(prefix)) ? shown(prefix) : "";
  return [make("span", { class: "known" }, known), text.slice(known.length)];
}
