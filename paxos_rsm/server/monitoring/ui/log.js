/* The newest entries of the slot log, worded as in `paxos-rsm log`. Every call is audited, so nothing here polls. */

import { after, fromBase64, fromText, prefixEnd, shown, toBase64 } from "./bytes.js";
import { make } from "./dom.js";
import { Denied } from "./errors.js";
import { failure } from "./feedback.js";
import { reveal } from "./panel.js";
import { logPage } from "./server_api.js";
import { count, plural, shortened } from "./words.js";

const ITEMS_SHOWN = 10, KEY_CHARS = 200;

const view = document.getElementById("log");
const [entriesBox, rows, note, older] = ["#log-entries", "tbody", "[role=status]", "#log-older"]
  .map((each) => view.querySelector(each));
const expanded = new WeakSet(); // the entries that show all their commands
let latestRequest = 0;

view.querySelector("#log-refresh").addEventListener("click", () => showLog());

/** Removes the entries, and drops the answers that are on their way. */
export function clearLog() {
  latestRequest++;
  rows.replaceChildren();
  note.replaceChildren();
  older.hidden = true;
}

/** Loads the page that starts at `slot`, or else the newest one, and shows it below the `newer` entries. */
export async function showLog(slot = 0, newer = []) {
  const request = ++latestRequest;
  const { entries = [], next_slot, more, error } = await logPage(slot).catch((error) => ({ error }));
  const problem = error && await failure(error, "Only users with the role root may read the log.");
  if (request !== latestRequest) return;
  entriesBox.hidden = error instanceof Denied;
  const all = [...newer, ...entries];
  rows.replaceChildren(...logRows(all));
  note.replaceChildren(problem ?? (more ? "" : "This server has no older entries."));
  if (error && newer.length) { // the button stays, for another try
    reveal(note);
    return;
  }
  older.hidden = !more;
  older.onclick = () => showLog(next_slot, all);
}

/** Returns a row for each entry, newest first. Marks each ballot that is higher than all known ballots before it. */
export function logRows(entries) {
  let highest = 0n;
  return entries.toReversed().map((entry) => {
    const { slot, ballot } = entry;
    const rank = (BigInt(ballot?.round ?? 0) << 64n) + BigInt(ballot?.node ?? 0);
    const rises = highest > 0n && rank > highest;
    if (rank > highest) highest = rank;
    return make("tr", { class: rises && "rises" },
      make("td", {}, slot),
      make("td", {}, ballot ? `${ballot.round}.${rank.toString(16).slice(-4)}` : "–",
        rises ? make("b", {}, "new ballot") : null),
      commandsCell(entry));
  }).reverse();
}

/** Shows the first commands of an entry and the first operations of each transaction, with a button for the rest. */
function commandsCell(entry) {
  const { commands = [] } = entry;
  if (!commands.length) return make("td", {}, "no-op");
  const most = expanded.has(entry) ? Infinity : ITEMS_SHOWN;
  const cell = make("td", { tabindex: -1 },
    abbreviated(commands, most, (command) => commandLine(command, most)),
    isLonger(commands, most) ? make("button", { type: "button", click: showAll }, "Show all") : null);

  function showAll() {
    expanded.add(entry);
    const whole = commandsCell(entry);
    cell.replaceWith(whole);
    whole.focus({ preventScroll: true });
  }

  return cell;
}

/** Whether a list of commands, or a branch of a transaction in it, has more than `most` items. */
const isLonger = (commands = [], most) =>
  commands.length > most || commands.some((each) => isLonger(each.success, most) || isLonger(each.failure, most));

const abbreviated = (items, most, format) => items.slice(0, most).map(format)
  .concat(items.length > most ? `… and ${count(items.length - most)} more` : []);

function commandLine({ session, user, caller, ...command }, most) {
  const origin = Object.entries({ session, user, caller }).filter(([, name]) => name)
    .map(([kind, name]) => `${kind} ${shown(fromText(`${name}`))}`).join(", ");
  return make("p", { class: command.op.endsWith("_session") && "session" },
    make("code", {}, commandText(command, most)), " ", make("span", { class: "note" }, origin && `[${origin}]`));
}

function commandText({ op, subject, key, range_end, size_bytes, conditions, success, failure: otherwise }, most) {
  if (conditions !== undefined) {
    const nested = (each) => (each.op === "txn" ? `(${commandText(each, most)})` : commandText(each, most));
    const branch = (label, items) => (items ? `; ${label}${abbreviated(items, most, nested).join(", ")}` : "");
    return `txn: ${plural(conditions, "condition")}${branch("", success)}${branch("else ", otherwise)}`;
  }
  const end = rangeEndText(fromBase64(key), range_end);
  const size = size_bytes === undefined ? "" : `(${plural(size_bytes, "byte")})`;
  return [op.replaceAll("_", " "), shown(fromText(subject)), keyText(key), end, size].filter(Boolean).join(" ");
}

function rangeEndText(keyBytes, end) {
  if (end === toBase64(Uint8Array.of(0))) return "--from-key";
  if (end === toBase64(after(keyBytes))) return ""; // the range holds only this key
  return end === toBase64(prefixEnd(keyBytes)) ? "--prefix" : keyText(end);
}

/** Quotes a key with a space, which would otherwise look like the two ends of a range. */
function keyText(key) {
  const text = shortened(shown(fromBase64(key)), KEY_CHARS);
  return text.includes(" ") ? `'${text}'` : text;
}
