"""Executes scripts: protocol nodes, their disks and links.

Each method ``do_...`` is one command. Its argument is the rest of the line.
"""

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.paxos.configuration_changes import AddMember, PromoteMember, RemoveMember, UpdateMember
from paxos_rsm.paxos.messages import Heartbeat
from paxos_rsm.paxos.settings import Settings
from tests.scripts.greetings import Greetings
from tests.scripts.handmade import parse_message
from tests.scripts.patterns import LINK, meant, parse_ballot, parse_patterns
from tests.scripts.script import ScriptError
from tests.scripts.watched import Watched
from tests.scripts.words import ballot_words, members_words, message_words
from tests.unit.paxos.harness import SETTINGS, coming

PATIENCE = 60


def options(text):
    """Splits words from ``name=number`` options."""
    words = []
    given = {}
    for word in text.split():
        name, equals, value = word.partition("=")
        if equals:
            given[name] = int(value)
        else:
            words.append(word)
    return words, given


class NodeWorld:
    """See the module's docstring."""

    def __init__(self):
        self._seen = []
        self._delayed = {}
        self._reads = 0

    def do(self, line):
        """Executes one command. Returns its output."""
        name, _, rest = line.partition(" ")
        quietly = name == "quietly"
        if quietly:
            name, _, rest = rest.partition(" ")
        command = getattr(self, f"do_{name.replace('-', '_')}", None)
        if command is None:
            raise ScriptError(f"there is no command {name!r}")
        if name == "nodes":
            self.do_nodes(rest)
            return []
        self.cluster.lines = []
        command(rest.strip())
        return [] if quietly else self.cluster.lines

    def do_nodes(self, rest):
        """``nodes 5 [apart] [phase2=2]`` is the first command. Further options are those of ``Settings``."""
        words, given = options(rest)
        phase2 = given.pop("phase2", 0)
        settings = Settings(**{name: getattr(SETTINGS, name) for name in Settings.__slots__} | given)
        self.cluster = Watched(int(words[0]), settings, phase2, "apart" not in words)
        self.greetings = Greetings(self.cluster)

    def left(self):
        """Lists the messages that the commands of a block have left in flight."""
        wire = self.cluster.wire
        new = [
            e for e in wire if not any(e is seen for seen in self._seen) and not isinstance(e[2], Heartbeat)
        ]
        self._seen = list(wire)
        return [f"{sender} -> {to} {message_words(message)} ... on its way" for sender, to, message in new]

    # ---- arguments ---------------------------------------------------------------------------------------------

    def _hosts(self, text):
        return [int(word) for word in text.replace(",", " ").split()] or list(self.cluster.hosts)

    @staticmethod
    def _but(text):
        """Parses ``... but PATTERNS``, which stay in flight, and ``... losing PATTERNS``, which are lost."""
        keep = []
        lose = []
        text, losing, lost = text.partition("losing ")
        if losing:
            lose = parse_patterns(lost)
        text, but, kept = text.partition("but ")
        if but:
            keep = parse_patterns(kept)
        return text.strip(), keep, lose

    # ---- messages ----------------------------------------------------------------------------------------------

    def do_settle(self, rest):
        """Delivers messages until none is left."""
        _, keep, lose = self._but(rest)
        self.cluster.calm_wire(keep, lose)

    def do_deliver(self, rest):
        """Delivers the matching messages that are in flight now, but not their answers."""
        self._each(rest, lambda index: self.cluster.arrive(index))

    def do_drop(self, rest):
        """Loses the matching messages."""
        self._each(rest, lambda index: self.cluster.lose_one(index, "dropped"))

    def _each(self, rest, do):
        patterns, wire = parse_patterns(rest), self.cluster.wire
        chosen = [entry for entry in wire if meant(patterns, *entry)]
        if not chosen:
            raise ScriptError(f"no message in flight matches {rest!r}")
        for entry in chosen:
            do(next(i for i, other in enumerate(wire) if other is entry))
            wire = self.cluster.wire

    def do_repeat(self, rest):
        """Delivers the matching messages again, later."""
        patterns = parse_patterns(rest)
        copies = [(a, b, c) for a, b, c in self.cluster.wire if meant(patterns, a, b, c)]
        self.cluster.wire += copies

    def do_delay(self, rest):
        """``delay NAME PATTERNS`` holds the matching messages until ``release NAME``."""
        name, _, text = rest.partition(" ")
        patterns = parse_patterns(text)
        self._delayed[name] = [e for e in self.cluster.wire if meant(patterns, *e)]
        self.cluster.wire = [e for e in self.cluster.wire if not meant(patterns, *e)]
        if not self._delayed[name]:
            raise ScriptError(f"no message in flight matches {text!r}")

    def do_release(self, rest):
        """Delivers the delayed messages."""
        for sender, to, message in self._delayed.pop(rest):
            self.cluster.hand(sender, to, message)

    def do_inject(self, rest):
        """``inject 3->1 Accepted ballot=1.1 slots=2`` delivers a message that was written by hand."""
        link, *words = rest.split()
        found = LINK.fullmatch(link)
        if found is None:
            raise ScriptError(f"{link!r} is no link such as 1->2")
        self.cluster.hand(int(found[1]), int(found[2]), parse_message(words))

    def do_must_fail(self, rest):
        """Executes a command that breaks an invariant. The affected server stops."""
        try:
            self.do_inject(rest.removeprefix("inject "))
        except InvariantViolation as error:
            self.cluster.indent = ""
            self.cluster.say(f"stops: {error}")
            return
        raise ScriptError("nothing was violated")

    # ---- links, disks, processes -------------------------------------------------------------------------------

    def do_cut(self, rest):
        """``cut 1|2,3`` cuts all links between groups, ``cut 1->2`` one direction."""
        if "->" in rest:
            self.cluster.cut |= {(int(a), int(b)) for a, b in LINK.findall(rest)}
        else:
            groups = [{int(n) for n in group.split(",")} for group in rest.split("|")]
            self.cluster.cut |= {(a, b) for g in groups for h in groups if g is not h for a in g for b in h}

    def do_links(self, rest):
        """``links 1-2 1-3`` cuts all other links."""
        self.cluster.only(*((int(a), int(b)) for a, b in (word.split("-") for word in rest.split())))

    def do_heal(self, rest):
        """Restores all links."""
        self.cluster.heal()

    def do_poll_all(self, rest):
        """``poll_all 1``: the members that were asked to confirm the reads at leader 1 take long, so it asks all."""
        self.cluster.node(int(rest)).poll_all()
        self.cluster.turn(int(rest))

    def do_broken(self, rest):
        """``broken 1->2 ...``: server 1 notices that its stream to 2 is broken."""
        for a, b in LINK.findall(rest):
            self.cluster.node(int(a)).peer_down(int(b))

    def do_rejoined(self, rest):
        """``rejoined 1->2 ...``: server 1 has a stream to 2 again."""
        for a, b in LINK.findall(rest):
            self.cluster.node(int(a)).peer_up(int(b))
            self.cluster.turn(int(a))

    def do_hold(self, rest):
        """Keeps the writes of these hosts in flight until ``sync``."""
        self.cluster.hold_writes |= set(self._hosts(rest))

    def do_sync(self, rest):
        """Makes the writes of these hosts so far durable. Later writes stay in flight."""
        for number in self._hosts(rest):
            self.cluster.sync(number)

    def do_unhold(self, rest):
        """Makes the writes of these hosts durable at once again."""
        for number in self._hosts(rest):
            self.cluster.sync(number)
            self.cluster.hold_writes.discard(number)

    def do_crash(self, rest):
        """``crash 2 [N]`` stops a host. N of its pending records reach the disk."""
        words = rest.split()
        self.cluster.crash(int(words[0]), int(words[1]) if len(words) > 1 else 0)

    def do_restart(self, rest):
        """Starts hosts from the content of their disks."""
        for number in self._hosts(rest):
            self.cluster.say(f"{number} starts again; " + self.cluster.disk_lines(number)[0][2:])
            self.cluster.forget(number)
            self.cluster.restart(number)

    def do_hello(self, rest):
        """``hello 33 as 3 to 1 boots=1 [promised=1.1]``: 33 opens a stream to 1 as member 3."""
        words = [word for word in rest.split() if "=" not in word]
        given = dict(word.split("=") for word in rest.split() if "=" in word)
        incarnation, member, to = int(words[0]), int(words[2]), int(words[4])
        promised = self.cluster.hosts[incarnation].disk.promised
        if "promised" in given:
            promised = parse_ballot(given["promised"])
        self.greetings.greet(incarnation, member, to, int(given["boots"]), promised)

    def do_wipe(self, rest):
        """``wipe 3 as 33`` empties the directory of 3. Its server starts with a new incarnation."""
        old, _, new = rest.split()
        self.cluster.wipe(int(old), int(new))

    def do_pause(self, rest):
        """Pauses a process. It has no ticks, and messages to it wait."""
        self.cluster.paused |= set(self._hosts(rest))

    def do_resume(self, rest):
        """Continues a paused process."""
        self.cluster.paused -= set(self._hosts(rest))

    # ---- time --------------------------------------------------------------------------------------------------

    def do_tick(self, rest):
        """``tick [hosts] [x5] [but|losing PATTERNS]`` advances the time and delivers all other messages."""
        rest, keep, lose = self._but(rest)
        words = rest.split()
        times = next((int(word[1:]) for word in words if word.startswith("x")), 1)
        numbers = [int(word) for word in words if not word.startswith("x")]
        self.cluster.pass_time(times, keep, lose, numbers)

    def do_impatient(self, rest):
        """Lets these hosts start elections as soon as the protocol allows it."""
        self.cluster.impatient |= set(self._hosts(rest))

    def do_patient(self, rest):
        """Prevents elections by these hosts."""
        self.cluster.impatient -= set(self._hosts(rest))

    def do_stand(self, rest):
        """Advances the time until this host starts an election. Its messages are still in flight."""
        number, _, lose = self._but(rest)
        self.cluster.until_standing(int(number), PATIENCE, lose)

    def do_elect(self, rest):
        """Elects this host."""
        number = int(rest)
        self.do_stand(rest)
        self.cluster.calm_wire([], [])
        if not self.cluster.node(number).proposer.leading:
            raise ScriptError(f"{number} was not elected")

    def do_led_by(self, rest):
        """Elects this host, with one line of output."""
        cluster = self.cluster
        self.do_elect(rest)
        cluster.pass_time(2, [], [], [])
        node = cluster.node(int(rest))
        ballot = ballot_words(node.proposer.ballot)
        cluster.lines = [f"{rest} leads ballot {ballot}; decided through {node.decided_through}"]

    def do_met(self, rest):
        """``met 1``: this host has connected to all initial members."""
        for number in self._hosts(rest):
            self.cluster.node(number).set_genesis(self.cluster.configuration)
            self.cluster.turn(number)

    # ---- clients -----------------------------------------------------------------------------------------------

    def do_propose(self, rest):
        """``propose 1 a b`` proposes two frames at host 1 in one turn. ``a*100`` is a frame of 100 bytes."""
        number, *texts = rest.split()
        frames = [t[0].encode() * int(t[2:]) if t[1:2] == "*" else t.encode() for t in texts]
        taken = self.cluster.node(int(number)).propose(frames)
        if not taken:
            self.cluster.say(f"{number} takes no frame now")
        self.cluster.turn(int(number))

    def do_read(self, rest):
        """Requests a linearizable read at this host. Reads are numbered."""
        self._reads += 1
        self.cluster.say(f"read {self._reads} arrives at {rest}")
        self.cluster.read(int(rest), self._reads)

    # ---- members and leadership ----------------------------------------------------------------------------------

    def do_change(self, rest):
        """``change 1 7 add 4 [learner] | remove 3 | promote 4 | move 3`` requests a change from host 1, with the id
        7.
        """
        number, request_id, what, who, *more = rest.split()
        member_id = 100 + int(who)
        changes = {
            "add": AddMember(coming(int(who), promote="learner" not in more)),
            "remove": RemoveMember(member_id),
            "promote": PromoteMember(member_id),
            "move": UpdateMember(member_id, f"http://elsewhere{who}:2380"),
        }
        self.cluster.change(int(number), int(request_id), changes[what])

    def do_start(self, rest):
        """``start 4 [as 3]`` starts a process with an empty directory as that member."""
        number, _, who = rest.partition(" as ")
        self.cluster.add(int(number), 100 + int(who or number))

    def do_introduce(self, rest):
        """Connects this host with the servers of all awaited members."""
        self.cluster.introduce(int(rest))

    def do_hand_over(self, rest):
        """``hand-over 1 [3]`` asks host 1 to hand over."""
        number, *to = map(int, rest.split())
        heir = self.cluster.node(number).hand_over(*to)
        self.cluster.say(f"{number} hands over to {heir}" if heir else f"{number} cannot hand over")
        self.cluster.turn(number)

    def do_coup(self, rest):
        """Starts an election at this host without a pre-vote."""
        self.cluster.coup(int(rest))

    # ---- views -------------------------------------------------------------------------------------------------

    def do_status(self, rest):
        """Prints one line for each host."""
        self.cluster.lines += [self.cluster.status(number) for number in self._hosts(rest)]

    def do_log(self, rest):
        """Prints the logs in memory."""
        for number in self._hosts(rest):
            self.cluster.lines += self.cluster.log_lines(number)

    def do_disk(self, rest):
        """Prints what is durable."""
        for number in self._hosts(rest):
            self.cluster.lines += self.cluster.disk_lines(number)

    def do_applied(self, rest):
        """Prints the applied commands."""
        for number in [n for n in self._hosts(rest) if self.cluster.hosts[n].up]:
            self.cluster.lines.append(self.cluster.applied_line(self.cluster.hosts[number]))

    def do_wire(self, rest):
        """Prints the messages in flight."""
        under_way = [e for e in self.cluster.wire if not isinstance(e[2], Heartbeat)]
        for sender, to, message in under_way:
            self.cluster.say(f"{sender} -> {to} {message_words(message)}")
        if not under_way:
            self.cluster.say("the wire is silent")

    def do_configuration(self, rest):
        """Prints the members that each host knows."""
        for number in self._hosts(rest):
            configuration = self.cluster.node(number).configuration
            if configuration is None:
                self.cluster.say(f"{number} knows no configuration")
            else:
                sizes = configuration.quorum
                self.cluster.say(
                    f"{number} knows members {members_words(configuration)}; a quorum is "
                    f"{sizes.phase1} to elect, {sizes.phase2} to decide"
                )
