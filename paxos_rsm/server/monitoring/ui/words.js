/* Numbers, sizes and times as people read them. Numbers of 64 bits arrive as text, and zeros are left out. */

const GROUPED = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

/** Returns a field of an answer as a number. */
export const number = (field) => Number(field ?? 0);

/** 48211 -> "48,211". Digits in a text stay exact, because they are not converted to a number. */
export const count = (field) => GROUPED.format(field ?? 0);

/** (1, "server") -> "1 server"; (2, "server") -> "2 servers" */
export const plural = (amount, word) => `${count(amount)} ${word}${number(amount) === 1 ? "" : "s"}`;

/** 1234567 -> "1.18 MiB" */
export function size(field) {
  if (number(field) < 1024) return plural(field, "byte");
  return scaled(number(field), 1024, ["bytes", "KiB", "MiB", "GiB", "TiB"]);
}

/** Microseconds: 1234 -> "1.23 ms" */
export function microseconds(field) {
  const value = number(field);
  return value < 60e6 ? scaled(value, 1000, ["µs", "ms", "s"]) : period(value / 1000);
}

function scaled(value, base, units) {
  let step = 0;
  while (value >= base * 0.9995 && step < units.length - 1) [value, step] = [value / base, step + 1];
  return `${SHORT.format(value)} ${units[step]}`;
}

/** 0.25 -> "0.3/s"; 1234.5 -> "1,235/s" */
export function rate(value) {
  return `${value < 10 && !Number.isInteger(value) ? value.toFixed(1) : count(value)}/s`;
}

/** Milliseconds: 93_784_000 -> "1 d 2 h" */
export function period(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  const parts = [["d", 86400], ["h", 3600], ["min", 60], ["s", 1]];
  const first = parts.findIndex(([, length]) => seconds >= length);
  if (first < 0) return "0 s";
  let rest = seconds;
  return parts.slice(first, first + 2).map(([unit, length]) => {
    const amount = Math.floor(rest / length);
    rest %= length;
    return amount ? `${amount} ${unit}` : "";
  }).filter(Boolean).join(" ");
}

/** Returns the text of a problem with a capital letter, unless it begins with the name of a member. */
export const sentence = ({ member, text }) =>
  (member && text.startsWith(member) ? text : text[0].toUpperCase() + text.slice(1));

/** ("locks/printer", 9) -> "locks/pr…" */
export const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);

/** ["db-1.example", "db-12.example"] -> ["1", "12"]: leaves out the words with which all names begin and end. */
export function differing(names) {
  const words = names.map((name) => name.split(/\b/));
  const fewest = Math.min(...words.map((each) => each.length));
  const areAlike = (index) => words.every((each) => each.at(index) === words[0].at(index));
  let start = 0, end = 0;
  while (start < fewest - 1 && areAlike(start)) start += 1;
  while (start + end < fewest - 1 && areAlike(-end - 1)) end += 1;
  return words.map((each) => each.slice(start, each.length - end).join(""));
}

/** ["n1", "n2", "n3"] -> "n1, n2 and n3" */
export const listed = (names) => new Intl.ListFormat("en-GB", { type: "conjunction" }).format(names);
