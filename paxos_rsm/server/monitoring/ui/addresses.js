/* The addresses of the key browser. They hold the whole view, so Back and bookmarks work. */

import { fromAddress, toAddress } from "./bytes.js";

/** Returns the address of a view. All parts are bytes. */
export function address(parts) {
  const present = Object.entries(parts).filter(([, bytes]) => bytes.length > 0);
  return `#/keys?${present.map(([name, bytes]) => `${name}=${toAddress(bytes)}`).join("&")}`;
}

export const newKeyAddress = (view) => `${address(view)}&new`;

/** Returns the parts of a view that stay when the user searches or opens a folder. */
export const kindOf = ({ deleted, copy }) => ({ deleted, copy });

/** Returns the `view` of the list, the open `key`, which may be empty, and whether the form for a new key is open. */
export function parseAddress(query) {
  const parts = new Map(query.split("&").map((part) => part.split("=")));
  const bytes = (name) => fromAddress(parts.get(name) ?? "");
  const view = {
    deleted: bytes("deleted"), // shows deleted keys, and in how many revisions they are looked for
    copy: bytes("copy"), // reads may be old
    prefix: bytes("prefix"),
    first: bytes("first"), // with `end`, a range that is not a prefix
    end: bytes("end"),
    from: bytes("from"), // where the page begins
  };
  return { view, key: bytes("key"), isNew: parts.has("new") };
}
