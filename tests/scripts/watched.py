"""A cluster that a script drives by hand, with a transcript of all messages and their effects.

It uses the harness of the unit tests with its oracle, and calls :meth:`Node.check` after every turn. The transcript
has a line for each delivered message. The indented lines below it show what the receiver wrote, decided and applied,
and how its role changed. Heartbeats without an effect are left out.
"""

from dataclasses import replace
from itertools import filterfalse

from paxos_rsm.paxos.messages import Heartbeat
from paxos_rsm.paxos.proposer import Phase
from paxos_rsm.paxos.types import NO_BALLOT, Batch, split_frames
from tests.scripts.patterns import meant
from tests.scripts.script import ScriptError
from tests.scripts.words import (
    ballot_words,
    entry_words,
    frame_words,
    is_silent,
    message_words,
    own_words,
    write_words,
)
from tests.unit.paxos.harness import Cluster, Host

NEVER = 1 << 40


class Watched(Cluster):
    """A cluster in which a host starts an election only if the script says so, or has made it impatient."""

    def __init__(self, count, settings, phase2, met):
        self.lines = []
        self.paused = set()
        self.impatient = set()
        self.indent = ""
        self._roles = {}
        self._decided = {}
        super().__init__(count, 0, settings, phase2, met)
        self.observers.append(self._watch)

    def say(self, line):
        """Adds a line to the transcript."""
        self.lines.append(self.indent + line)

    # ---- what a turn does --------------------------------------------------------------------------------------

    def _watch(self, number, ready):
        node = self.node(number)
        role = node.proposer.phase, node.proposer.ballot
        before = self._roles.get(number, (Phase.IDLE, NO_BALLOT))
        if role != before:
            self._roles[number] = role
            if role[0] is Phase.IDLE:
                what = "steps down from" if before[0] is Phase.LEADING else "gives up"
                self.say(f"{number} {what} ballot {ballot_words(node.proposer.ballot)}")
            else:
                what = "leads" if role[0] is Phase.LEADING else "stands in"
                self.say(f"{number} {what} ballot {ballot_words(node.proposer.ballot)}")
        verb = "is writing" if number in self.hold_writes else "writes"
        for write in ready.writes:
            if not is_silent(write):
                self.say(f"{number} {verb} {write_words(write)}")
        applied = {slot for slot, _ in ready.decided}
        decided = {slot for slot, state in node.log.slots.items() if state.decided}
        for slot in sorted(decided - self._decided.get(number, set()) - applied):
            self.say(f"{number} knows slot {slot} to be decided, and may not apply it yet")
        self._decided[number] = decided
        if len(ready.decided) > 4:
            self.say(f"{number} applies slots {ready.decided[0][0]}..{ready.decided[-1][0]}")
        else:
            for slot, entry in ready.decided:
                self.say(f"{number} applies slot {slot}: {entry_words(entry)}")
        if ready.fetch_snapshot is not None:
            peer, at_least = ready.fetch_snapshot
            self.say(f"{number} needs a snapshot of {peer}, of slot {at_least} or later")
        for grant in ready.reads:
            if grant.index is None:
                self.say(f"{number} must ask again for read {grant.read_id}")
            else:
                self.say(f"{number} may serve read {grant.read_id} from slot {grant.index} on")

        for reply in ready.change_replies:
            self.say(f"{number} is told of request {reply.request_id}: {reply.refusal or 'done'}")
        if node.removed:
            self.say(f"{number} was removed, a quorum of the others knows it, and it stops")

    def sync(self, number, turns=None):
        """Makes the writes of a host durable."""
        host = self.hosts[number]
        done = host.writing[:turns]
        if number in self.hold_writes:
            for turn in done:
                for write in filterfalse(is_silent, turn.writes):
                    self.say(f"{number} has on disk {write_words(write)}")
            for turn in done:
                for envelope in turn.after:
                    if envelope.to == number:
                        self.say(f"{number} counts its own {own_words(envelope.message)}")
        super().sync(number, turns)

    # ---- messages ----------------------------------------------------------------------------------------------

    def hand(self, sender, to, message):
        """Delivers a message. Its effects are indented below it."""
        said, under_way = len(self.lines), len(self.wire)
        self.say(f"{sender} -> {to} {message_words(message)}")
        outer, self.indent = self.indent, self.indent + "  "
        super().hand(sender, to, message)
        self.indent = outer
        quiet = isinstance(message, Heartbeat) and not message.poll
        if (
            quiet
            and len(self.lines) == said + 1
            and all(isinstance(sent, Heartbeat) for _, _, sent in self.wire[under_way:])
        ):
            self.lines.pop()

    def arrive(self, index):
        """Delivers one message, or loses it if the link is cut or the host is down."""
        sender, to, _ = self.wire[index]
        if (sender, to) in self.cut:
            self.lose_one(index, "the link is cut")
        elif to not in self.hosts or not self.hosts[to].up:
            self.wire.pop(index)  # a message to a stopped host is not worth a line
        else:
            self.deliver(index)

    def lose_one(self, index, why):
        sender, to, message = self.wire.pop(index)
        if not isinstance(message, Heartbeat):
            self.say(f"{sender} -> {to} {message_words(message)} is lost: {why}")

    def calm_wire(self, keep, lose):
        """Delivers all messages except those that are held or belong to a paused host."""
        at = 0
        for _ in range(20_000):
            if at >= len(self.wire):
                return
            sender, to, message = self.wire[at]
            if to in self.paused or meant(keep, sender, to, message):
                at += 1
            elif meant(lose, sender, to, message):
                self.lose_one(at, "dropped")
            else:
                self.arrive(at)
        raise ScriptError("messages cause new ones without end")

    # ---- time --------------------------------------------------------------------------------------------------

    def pass_tick(self, number):
        """Ticks one host. It starts an election only if it is impatient."""
        host = self.hosts[number]
        if not host.up or number in self.paused:
            return
        election = host.node.election
        election.start_at = election.supports_until if number in self.impatient else NEVER
        self.tick(number)

    def pass_time(self, ticks, keep, lose, numbers):
        """Ticks the hosts, and delivers all messages after each tick."""
        for tick in range(1, ticks + 1):
            said = len(self.lines)
            for number in numbers or list(self.hosts):
                self.pass_tick(number)
            self.calm_wire(keep, lose)
            if len(self.lines) > said and ticks > 1:
                self.lines.insert(said, f"(tick {tick})")

    def until_standing(self, number, limit, lose):
        """Advances the time until this host starts an election, as soon as the protocol allows it."""
        if not self.hosts[number].up or number in self.paused:
            raise ScriptError(f"{number} is not running")
        for tick in range(1, limit + 1):
            said = len(self.lines)
            for other in self.hosts:
                if other != number:
                    self.pass_tick(other)
            election = self.node(number).election
            election.start_at = 0
            self.tick(number)
            standing = self.node(number).proposer.phase is Phase.PREPARING
            if not standing:
                self.calm_wire([], lose)
            if len(self.lines) > said:
                self.lines.insert(said, f"(tick {tick})")
            if standing:
                return
        raise ScriptError(f"{number} starts no election within {limit} ticks")

    def forget(self, number):
        """Removes what the transcript knows of a host before its restart."""
        self._roles.pop(number, None)
        self._decided.pop(number, None)

    def wipe(self, old, new):
        """Empties the disk of a host.

        Its server starts with a new incarnation, which is a member if the cluster is forming.
        """
        self.crash(old)
        self.hosts[new] = Host(new, 0, self.hosts[old].settings)
        if 1 in self.oracle.chosen:
            return
        people = tuple(
            replace(m, incarnation=new) if m.incarnation == old else m for m in self.configuration.members
        )
        self.configuration = self.oracle.founders = replace(self.configuration, members=people)

    # ---- views -------------------------------------------------------------------------------------------------

    def status(self, number):
        """Returns one line about a host."""
        host = self.hosts[number]
        if not host.up:
            return f"{number} is down"
        node = host.node
        role = node.role
        if node.proposer.phase is not Phase.IDLE:
            kind = "leader" if node.proposer.leading else "candidate"
            role = f"{kind} of ballot {ballot_words(node.proposer.ballot)}"
        elif node.leader is not None:
            role = f"{role} of {node.leader[0]}"
        applied = host.applied[-1][0] if host.applied else 0
        return (
            f"{number} is {role}; promised {ballot_words(node.acceptor.promised)}, decided through "
            f"{node.decided_through}, applied through {applied}"
        )

    def log_lines(self, number):
        """Describes the log in a node's memory."""
        log = self.node(number).log
        lines = []
        for slot in range(1, log.max_slot + 1):
            state = log.slots.get(slot)
            if state is None:
                lines.append(f"{number} slot {slot}: empty")
                continue
            vote = "" if state.ballot == NO_BALLOT else f", voted in {ballot_words(state.ballot)}"
            lines.append(
                f"{number} slot {slot}: {entry_words(state.entry)}{vote}{', decided' * state.decided}"
            )
        return lines

    def disk_lines(self, number):
        """Describes what a node would find on its disk."""
        disk = self.hosts[number].disk
        lines = [
            f"{number} on disk: promised {ballot_words(disk.promised)}, decided through {disk.decided_through}"
        ]
        for slot, (ballot, entry) in sorted(disk.votes.items()):
            how = "decided" if ballot is None else f"voted in {ballot_words(ballot)}"
            lines.append(f"{number} on disk: slot {slot}: {entry_words(entry)}, {how}")
        return lines

    def applied_line(self, host):
        frames = [
            frame_words(f) for _, e in host.applied if isinstance(e, Batch) for f in split_frames(e.data)
        ]
        return f"{host.number} has applied: {' '.join(frames) or 'no command'}"
