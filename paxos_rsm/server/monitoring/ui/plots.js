/* Plots of the last ten minutes: one line for each server. Pointing at a plot, or the arrow keys, show a moment. */

import { make, update } from "./dom.js";
import { microseconds, number, period, rate } from "./words.js";

const SPAN_MS = 600_000, STEP_MS = 5_000;
const WIDTH = 600, HEIGHT = 100;

const percent = (value) => `${Math.round(value)} %`;

const PLOTS = [
  { title: "Writes", field: "writes_per_s", written: rate, isSum: true },
  { title: "Reads", field: "reads_per_s", written: rate, isSum: true },
  { title: "CPU", field: "cpu_percent", written: percent, least: 100 },
  { title: "Write time", field: "write_p99_us", median: "write_median_us", written: microseconds, least: 1000 },
  { title: "Read time", field: "read_p99_us", median: "read_median_us", written: microseconds, least: 1000 },
  { title: "Disk sync", field: "sync_p99_us", written: microseconds, least: 1000 },
];

const section = document.getElementById("plots");
let drawn = [];
let momentMs = null; // how long ago the shown moment is

/** Draws the plots, with the numbers of the moment to which the user points. */
export function showPlots(servers) {
  drawn = servers;
  draw();
}

function draw() {
  const moment = momentMs === null ? "now" : `${period(momentMs)} ago`;
  update(section,
    make("h2", { id: "plots-title" }, "Last ten minutes", make("small", {}, ` ${moment}`)),
    make("div", { class: "grid", tabindex: 0, role: "group", "aria-label": "Plots; arrow keys show earlier moments" },
      PLOTS.map(plot)),
    make("p", { class: "note" },
      "Times: 99 of 100 requests were faster than the thick line, and half were faster than the thin one."));
}

function plot({ title, field, median, written, isSum, least = 1 }) {
  const lines = drawn.map((server) => points(server, field));
  const top = roundedUp(Math.max(least, ...lines.flat().map((point) => point.value)));
  const values = lines.map((line) => valueAt(line, momentMs ?? 0));
  const value = isSum ? values.reduce((sum, each) => sum + each, 0) : Math.max(0, ...values);
  const said = value === 0 && field.endsWith("_us") ? "–" : written(value);
  const x = WIDTH * (1 - (momentMs ?? 0) / SPAN_MS);
  const label = `${title}: ${said}`;
  return make("figure", {},
    make("figcaption", {}, make("span", {}, title), make("b", {}, said)),
    make("span", { class: "top" }, written(top)),
    make("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": label },
      [0, HEIGHT].map((y) => make("line", { x1: 0, x2: WIDTH, y1: y, y2: y })),
      median ? drawn.map((server, index) => path(points(server, median), top, `median series-${index % 7}`)) : null,
      lines.map((line, index) => path(line, top, `series-${index % 7}`)),
      momentMs === null ? null : make("line", { class: "moment", x1: x, x2: x, y1: 0, y2: HEIGHT })));
}

/** Returns `{agoMs, value}`, the oldest first. Times are compared with the clock of the same server. */
function points(server, field) {
  const { at_ms = [], [field]: values = [] } = server.samples ?? {};
  const all = at_ms.map((at, index) => ({ agoMs: number(server.at_ms) - number(at), value: number(values[index]) }))
    .filter((point) => point.agoMs <= SPAN_MS); // a server that was frozen has older ones
  return field.endsWith("_us") ? all.filter((point) => point.value > 0) : all; // 0: there was nothing to measure
}

function valueAt(line, agoMs) {
  const found = line.findLast((point) => point.agoMs >= agoMs - STEP_MS / 2) ?? line.at(-1);
  return found && Math.abs(found.agoMs - agoMs) < 2 * STEP_MS ? found.value : 0;
}

function path(line, top, name) {
  let data = "", before = null;
  for (const { agoMs, value } of line) {
    const x = Math.round(WIDTH * (1 - agoMs / SPAN_MS)), y = (HEIGHT * (1 - value / top)).toFixed(1);
    const isNext = before !== null && before - agoMs < 2 * STEP_MS;
    data += `${isNext ? "L" : "M"}${x} ${y}${isNext ? "" : "h0"}`;
    before = agoMs;
  }
  return make("path", { class: name, d: data || "M0 0" });
}

/** 1234 -> 2000: the next 1, 2 or 5 with zeros, so that the scale rarely changes. */
function roundedUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => value <= step * power * 1.0001) * power;
}

function showMoment(agoMs) {
  const step = Math.round(agoMs / STEP_MS) * STEP_MS;
  momentMs = step > 0 ? Math.min(SPAN_MS - STEP_MS, step) : null;
  draw();
}

section.addEventListener("pointermove", (event) => {
  const box = event.target.closest("figure")?.querySelector("svg").getBoundingClientRect();
  if (box) showMoment(SPAN_MS * (1 - (event.clientX - box.left) / box.width));
});
section.addEventListener("pointerleave", () => showMoment(0));
section.addEventListener("keydown", (event) => {
  const steps = { ArrowLeft: 1, ArrowRight: -1, PageUp: 12, PageDown: -12, Escape: -Infinity }[event.key];
  if (steps === undefined) return;
  showMoment((momentMs ?? 0) + steps * STEP_MS);
  event.preventDefault();
});
