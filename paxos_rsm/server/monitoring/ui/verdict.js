/* Sums up the state of the cluster in one sentence. */

import { count, listed, number, plural, sentence } from "./words.js";

/** Returns `{level, headline, detail}`; the level is "good", "warning" or "bad". */
export function verdict({ asked, servers = [], problems = [], notes = [] }) {
  const own = servers.find((server) => server.status.name === asked)?.status ?? {};
  const voters = servers.filter((server) => !server.status.learner);
  // A member that others hear runs, although this server cannot ask it.
  const heard = new Set(servers.filter((server) => !server.error).flatMap((server) => server.status.members ?? [])
    .filter((member) => member.connected).map((member) => member.member_id));
  const silent = servers.filter((server) => server.error && !heard.has(server.status.member_id))
    .map((server) => server.status.name);
  const down = silent.length ? `${listed(silent)} ${silent.length === 1 ? "does" : "do"} not answer` : "";

  if (number(own.applied_slot) < number(own.compacted_slot)) {
    return { level: "warning", headline: `${asked} waits for a snapshot`, detail: "It gets one from another member." };
  }
  if (own.role === "forming") {
    return { level: "warning", headline: "The cluster is forming", detail: "It starts when all its servers run." };
  }
  const beginning = (text) => text.split(/[,:] | \(/)[0];
  if (!own.leader) {
    const lack = problems.find(({ alert }) => alert === "PaxosNoLeader");
    const headline = lack ? beginning(sentence(lack)) : "There is no leader";
    return { level: "bad", headline, detail: `${down ? `${down}. ` : ""}Nothing can be written here until there is one.` };
  }
  const full = voters.filter((server) => server.disk_full).length; // they do not vote, although others hear them
  const spare = Math.max(0, ...servers.map((server) => number(server.spare_voters))) - full;
  const detail = `${own.leader} leads. ${endurance(voters.length, spare)}.`;
  if (down && !full) return { level: "warning", headline: `${down}; the others work`, detail };
  const worst = problems.find((problem) => problem.critical);
  if (worst) return { level: "bad", headline: beginning(sentence(worst)), detail };
  if (problems.length) {
    const warnings = problems.length > 1 ? `with ${count(problems.length)} warnings` : `but ${beginning(problems[0].text)}`;
    return { level: "warning", headline: `The cluster works, ${warnings}`, detail };
  }
  if (notes.some(({ alert }) => alert)) return { level: "warning", headline: "The cluster works, but its digests differ", detail };
  const headline = servers.length === 1 ? "The server works" : `All ${servers.length} servers work`;
  return { level: "good", headline, detail };
}

function endurance(voters, spare) {
  if (voters === 1) return "It is the only voter. If it stops, nothing can be read or written";
  if (spare <= 0) return "If one more server fails, nothing can be written";
  return `${plural(spare, "server")} may fail without an interruption`;
}
