/* Keys and values are bytes. In JSON they are base64, in addresses percent-encoded, on the page text or hexadecimal. */

export const fromBase64 = (text) => Uint8Array.from(atob(text ?? ""), (char) => char.charCodeAt(0));

export function toBase64(bytes) {
  let binary = "";
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}

/** Decodes UTF-8. Returns null if the bytes are not valid. */
export function asText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

export const fromText = (text) => new TextEncoder().encode(text);

const CONTROLS = /(?![\t\n\r])\p{Cc}/gu;
const ONLY_BLANKS = /^[\s\p{Cf}]+$/u;
// The second part matches what is not printable. The first one passes over the joiner within an emoji.
const UNPRINTABLE = /(?<=[\p{ExtPict}\p{EMod}\ufe0f])\u200d(?=\p{ExtPict})|([\p{Cc}\p{Cf}\p{Zl}\p{Zp}])/gu;
// All spaces but a single plain one between words. A slash begins or ends a name.
const UNCLEAR_SPACES = /(?! )\p{Zs}|(?<=^|[\s/]) | (?=$|[\s/])/gu;
const ESCAPE = /\\x([0-9a-fA-F]{2})/;
const BACKSLASH_LIKE_ESCAPE = /\\(?=x[0-9a-fA-F]{2})/g;
const BRIEF_START_CHARS = 240, BRIEF_END_CHARS = 60;

/** Decodes UTF-8. Returns null if the bytes are not valid, have control characters, or would look like nothing. */
export function asReadableText(bytes) {
  const text = asText(bytes);
  if (text === null || text.search(CONTROLS) >= 0 || ONLY_BLANKS.test(text)) return null;
  return text;
}

/** Writes control characters as \x00, except for tabs and line ends. */
export const withVisibleControls = (text) => text.replace(CONTROLS, (char) => escaped(fromText(char)));

/** Returns text in one line for people: bytes that are not printable or easy to miss are written as \x00.
 *
 * So is a backslash that would look like such an escape. Different bytes therefore never have the same text.
 */
export const shown = (bytes) => printable(bytes).replace(UNCLEAR_SPACES, (char) => escaped(fromText(char)));

/** Like `shown`, but leaves out the middle of a long name. */
export function shownBriefly(bytes) {
  const text = shown(bytes);
  if (text.length <= BRIEF_START_CHARS + BRIEF_END_CHARS) return text;
  return `${text.slice(0, BRIEF_START_CHARS)}…${text.slice(-BRIEF_END_CHARS)}`.toWellFormed();
}

function printable(bytes) {
  const text = asText(bytes);
  if (text === null) {
    const oneCharPerByte = Array.from(bytes, (byte) => String.fromCharCode(byte)).join("");
    return withoutFalseEscapes(oneCharPerByte).replace(/[^ -~]/g, (char) => escaped([char.charCodeAt(0)]));
  }
  return withoutFalseEscapes(text).replace(UNPRINTABLE, (char, hidden) => (hidden ? escaped(fromText(char)) : char));
}

const withoutFalseEscapes = (text) => text.replace(BACKSLASH_LIKE_ESCAPE, (char) => escaped(fromText(char)));

export const hasEscape = (text) => ESCAPE.test(text);

/** The reverse of `shown`. */
export function fromShown(text) {
  const parts = text.split(ESCAPE);
  return Uint8Array.from(parts.flatMap((part, at) => (at % 2 ? parseInt(part, 16) : [...fromText(part)])));
}

const hexadecimal = (byte) => byte.toString(16).padStart(2, "0");
const escaped = (bytes) => Array.from(bytes, (byte) => `\\x${hexadecimal(byte)}`).join("");

/** Returns lines of 16 bytes. */
export function toHex(bytes) {
  return Array.from(bytes, (byte, at) => hexadecimal(byte) + (at % 16 === 15 ? "\n" : " ")).join("").trimEnd();
}

/** Returns the bytes of hexadecimal digits with any white space. Throws an error with a sentence for the user. */
export function fromHex(text) {
  const digits = text.replace(/\s+/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) throw new Error("Write bytes as pairs of the digits 0 to 9 and a to f.");
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}

/** For addresses: any bytes, and text looks as usual. */
export const toAddress = (bytes) =>
  Array.from(bytes, (byte) => /[\w.~/-]/.test(String.fromCharCode(byte)) && byte < 128
    ? String.fromCharCode(byte)
    : `%${hexadecimal(byte)}`).join("");

export const fromAddress = (text) =>
  Uint8Array.from(text.match(/%[0-9a-f]{2}|[^%]/gi) ?? [], (part) =>
    part.length === 3 ? parseInt(part.slice(1), 16) : part.charCodeAt(0));

/** Returns the end of the range of all keys with this prefix. */
export function prefixEnd(prefix) {
  const end = prefix.slice();
  for (let at = end.length - 1; at >= 0; at--) {
    if (end[at] < 255) {
      end[at]++;
      return end.subarray(0, at + 1);
    }
  }
  return Uint8Array.of(0); // all keys from here on
}

/** Returns a negative number, 0 or a positive number, as the store orders keys. */
export function compare(one, other) {
  const at = one.findIndex((byte, index) => byte !== other[index]);
  if (at < 0 || at >= other.length) return one.length - other.length;
  return one[at] - other[at];
}

/** Returns the first key after this one. */
export function after(key) {
  const next = new Uint8Array(key.length + 1);
  next.set(key);
  return next;
}
