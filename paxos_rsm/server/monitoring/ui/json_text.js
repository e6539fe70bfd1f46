/* Checks JSON, and indents it without reading its numbers, which JavaScript would round. */

const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/g;
const INDENTED_LEVELS = 20; // deeper levels stay in one line, because the indents grow with the square of the depth

/** Returns why the text is not JSON, or "" if it is. `text` is null for bytes that are not UTF-8. */
export function jsonError(text) {
  if (text === null) return "It is not text";
  try {
    JSON.parse(text);
    return "";
  } catch (error) {
    return error.message;
  }
}

/** Returns the text with line breaks and indents, or null if it is not an object or a list in JSON. */
export function indented(text) {
  if (jsonError(text) || typeof JSON.parse(text) !== "object") return null;
  let depth = 0, result = "", before = "";
  for (const token of text.match(TOKENS)) {
    const isEnd = token === "}" || token === "]";
    const isFirst = before === "{" || before === "[";
    const mayBreak = depth <= INDENTED_LEVELS;
    if (isEnd) depth--;
    if (mayBreak && (before === "," || isFirst !== isEnd)) result += `\n${"  ".repeat(depth)}`;
    result += token === ":" ? ": " : token;
    if (token === "{" || token === "[") depth++;
    before = token;
  }
  return result;
}
