/* Draws who reaches whom. The half of a line next to a server says whether this server hears the other one. */

import { make } from "./dom.js";
import { differing, listed, shortened } from "./words.js";

const WIDTH = 240, HEIGHT = 216, RADIUS = 74, DOT = 9, NAME_CHARS = 14;

export function reachGraph(servers, leader) {
  const places = new Map(servers.map((server, index) => [server.status.name, place(index, servers.length)]));
  const lines = [], deaf = new Map(); // by the names of unheard servers: who does not hear them
  for (const server of servers) {
    const from = places.get(server.status.name), unheard = [];
    for (const other of servers) {
      if (other === server) continue;
      const to = places.get(other.status.name);
      const seen = server.status.members?.find((member) => member.name === other.status.name);
      const hears = !server.error && Boolean(seen?.connected);
      if (!hears) unheard.push(other.status.name);
      lines.push(make("line", {
        class: hears ? "heard" : "unheard",
        x1: from.x, y1: from.y, x2: (from.x + to.x) / 2, y2: (from.y + to.y) / 2,
      }));
    }
    const others = listed(unheard);
    if (others && !server.error) deaf.set(others, [...(deaf.get(others) ?? []), server.status.name]);
  }
  const names = servers.map((server) => server.status.name);
  const labels = names.some((name) => name.length > NAME_CHARS) ? differing(names) : names;
  const running = servers.filter((server) => !server.error).length;
  const broken = Array.from(deaf, ([others, those]) => {
    const subject = those.length === running && running > 3 ? `The other ${running} servers` : listed(those);
    return `${subject} ${those.length > 1 ? "do" : "does"} not hear ${others}.`;
  });
  const summary = broken.join(" ") || "All servers hear each other.";
  const svg = make("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": summary },
    lines, servers.map((server, index) => dot(server, index, places.get(server.status.name), labels[index], leader)));
  return make("figure", { class: "reach" }, svg, make("figcaption", {}, summary));
}

function place(index, amount) {
  const angle = (2 * Math.PI * index) / amount - Math.PI / 2;
  const round = (value) => Math.round(value * 10) / 10;
  return { x: round(WIDTH / 2 + RADIUS * Math.cos(angle)), y: round(HEIGHT / 2 + RADIUS * Math.sin(angle)) };
}

function dot({ status, error }, index, { x, y }, label, leader) {
  const isLeader = status.name === leader;
  return make("g", { class: error ? "silent" : `series-${index % 7}` },
    isLeader ? make("circle", { class: "ring", cx: x, cy: y, r: DOT + 5 }) : null,
    make("circle", { class: "dot", cx: x, cy: y, r: DOT }),
    make("text", { x, y: y > HEIGHT / 2 ? y + DOT + 20 : y - DOT - 11 }, shortened(label, NAME_CHARS)));
}
