"""Starts and ends the random faults of a run of members (faults.py), each at its own rate."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import pairwise

from paxos_rsm.errors import MembershipRefused
from paxos_rsm.paxos import configuration_changes as c
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.slot_log.codec.frames import expire_frame, register_frame
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.protocol_sim.copies import Copies
from paxos_rsm.testing.protocol_sim.deletions import Deletions
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS, UNIT_S
from paxos_rsm.testing.protocol_sim.server import SimServer, number_of

NEVER = 1 << 30
RIVAL_CALLS_MAX = 6
SLOW_TOGETHER = 0.3
"""How often a disk becomes slow together with others. Cloud disks use up their burst credit at the same time."""
RENEWALS = 0.3
"""Probability of a tick in which a server renews the leases."""
CALM_CHANGE = 0.04
"""Probability per tick that a calm period may start or end."""


class SimNemesis(Copies):
    """Injects the faults of a run. Permanent losses are in losses.py and copies.py.

    There is one method for each fault. It returns False if the fault is impossible now, and is then not counted.
    """

    def __init__(self, network: MessageNetwork, oracle: Oracle) -> None:
        super().__init__(network, oracle, "weather")
        self._busy_random = self._env.rng_for("busy servers")
        self._renewals_random = self._env.rng_for("renewals")
        self._is_calm = False
        self._restarting: set[int] = set()
        """Servers that are down and scheduled to start."""
        self._added = 0
        self.is_delayed = self._scenario.forms_first
        """Whether faults have not started yet."""
        injectors: dict[str, Callable[[], bool]] = {
            "blackout": self._blackout,
            "slow-disk": self._slow_disk,
            "flip": self._flip,
            "delete": Deletions(network, oracle, "deletions").inject,
            "partition": self._partition,
            "ragged": self._ragged,
            "quorum-loss": self._quorum_loss,
            "chain": self._chain,
            "constrained": self._constrained,
            "coup": self._coup,
            "streams": self._break_streams,
            "reconnect": self._reconnect,
            "interrupt": self._interrupt,
            "rot": self._rot,
            "hand-over": self._hand_over,
        }
        at_a_server: dict[str, Callable[[SimServer], bool | None]] = {
            "crash": self._crash,
            "kill": self._kill,
            "pause": self._pause,
            "usurp": self._force_election,
            "sync-error": self._sync_error,
            "full-disk": self._full_disk,
            "wipe": self._wipe,
            "isolate": self._isolate,
            "one-way": self._one_way,
            "snapshot": self._snapshot,
            "absence": self._absence,
            "old-copy": self._old_copy,
            "clone": self._clone,
            "change": self._change,
            "diverge": self._diverge,
            "expire": self._expire,
            "slow-apply": self._slow_apply,
        }
        injectors |= {name: partial(self._at_random_server, fault) for name, fault in at_a_server.items()}
        self._faults = [(name, rate, injectors[name]) for name, rate in self._scenario.rates.items() if rate]

    def _at_random_server(self, fault: Callable[[SimServer], bool | None]) -> bool:
        server = self._draw_running()
        return server is not None and fault(server) is not False

    def begin(self) -> None:
        self._env.schedule(TICK_UNITS, self._tick)

    def _tick(self) -> None:
        """Runs once per tick: schedules restarts, draws faults at their rates, and sometimes renews leases."""
        if self.healed:
            return
        rnd = self._random
        for server in self._servers.values():
            should_run = server.wanted and not server.fatal_error
            if should_run and not server.up and server.number not in self._restarting:
                self._restarting.add(server.number)
                at_once, later = TICK_UNITS // 10, self._ticks(2 * self._scenario.restart_ticks)
                self._env.schedule(at_once if rnd.random() < 0.3 else later, self._restart, server)
        if rnd.random() < CALM_CHANGE:
            self._is_calm = rnd.random() < self._scenario.calm
        if not self._is_calm and not self.is_delayed:
            for name, rate, inject in self._faults:
                if rnd.random() < rate and inject():
                    self._env.count(name)
        server = self._renewals_random.choice(list(self._servers.values()))
        if self._renewals_random.random() < RENEWALS and self.is_active(server, server.generation):
            server.keep_alive()
        self._env.schedule(TICK_UNITS, self._tick)

    def heal(self) -> None:
        """Ends all faults and undoes them, except for lost disks."""
        self.healed = True
        self._network.cuts.clear()
        for server in self._servers.values():
            server.resume()
            server.disk.sync_s = UNIT_S
            server.lazy = server.clock.slot_s_max = 0.0
            server.loses_workers = False
            has_lost_power = server.armed is not None and server.armed < 0
            server.disarm()
            server.restarts_once = server.up and (server.files.has_failed or has_lost_power)
            if not server.up and server.wanted:
                server.boot()
                server.boot()  # a power failure armed before it died may stop the first start

    def start_added(self, configuration: Configuration) -> None:
        """Starts all servers that are or will be members. A former member starts with an empty directory."""
        for member in configuration.members:
            server = self._servers[number_of(member.member_id)]
            server.wanted = True
            if member.member_id != server.member_id and not member.incarnation:
                if server.node:
                    self._env.count("added again")
                server.start_empty(member.member_id)
            elif server.joins and not server.up:
                server.boot()

    def grow_log(self) -> None:
        """Makes the leaders write and all servers read, so that the log grows after the faults."""
        for server in self._up():
            self._write_and_read(server, server.generation, healed=True)

    def _restart(self, server: SimServer) -> None:
        self._restarting.discard(server.number)
        if not (self.healed or server.up or server.fatal_error):
            server.boot()
            self._schedule_reads(server)
            if self._scenario.rates.get("kill") and self._random.random() < 0.3:
                self._kill_soon(server)  # repeated crashes are likely

    def _schedule_reads(self, server: SimServer) -> None:
        for _ in range(4):
            delay = self._random.randint(1, ELECTION_TICKS // 2 * TICK_UNITS)
            self._env.schedule(delay, self.read_from, server, server.generation)

    def is_active(self, server: SimServer, generation: int) -> bool:
        """Whether faults are still injected, and the server's process of this generation runs and is not paused."""
        return not self.healed and server.runs_as(generation) and not server.is_paused

    def read_from(self, server: SimServer, generation: int) -> None:
        if self.is_active(server, generation):
            server.read()

    # ---- servers ---------------------------------------------------------------------------------------------

    def _crash(self, server: SimServer) -> None:
        """Cuts the power of a server: now, after a few more effects, or after a few more disk operations."""
        draw = self._random.random()
        if draw < 0.4:
            server.crash()
        elif draw < 0.7:
            server.arm(self._random.randint(0, 6))
        else:
            server.arm(NEVER, self._random.randint(0, 4))

    def _kill(self, server: SimServer) -> None:
        if self._random.random() < 0.5:
            server.kill()
        else:  # with reads in flight, whose answers arrive when the server is down or has restarted
            self._schedule_reads(server)
            self._kill_soon(server)

    def _kill_soon(self, server: SimServer) -> None:
        delay = self._random.randint(1, ELECTION_TICKS // 2 * TICK_UNITS)
        self._env.schedule(delay, self._kill_now, server, server.generation)

    def _kill_now(self, server: SimServer, generation: int) -> None:
        if not self.healed and server.runs_as(generation):
            server.kill()

    def _blackout(self) -> bool:
        for server in self._up():
            server.crash()
        return True

    def _pause(self, server: SimServer) -> None:
        """Freezes a server for a random time. Half of the pauses keep sending heartbeats."""
        # A few pauses are longer than an election and a lease together.
        elections = 9 if self._busy_random.random() < 0.2 else 3
        units = self._ticks(elections * ELECTION_TICKS)
        server.pause(units)
        # The server writes and reads at the end of the pause, before it receives any message sent meanwhile.
        self._env.schedule(units, self._write_and_read, server, server.generation)
        if self._busy_random.random() < 0.5:
            self._send_heartbeats(server, server.generation)

    def _send_heartbeats(self, server: SimServer, generation: int) -> None:
        """Sends heartbeats during a pause that simulates one long command rather than a stopped process."""
        if server.runs_as(generation) and server.is_paused:
            self._network.send_heartbeats(server)
            self._env.schedule(ELECTION_TICKS // 4 * TICK_UNITS, self._send_heartbeats, server, generation)

    def _force_election(self, server: SimServer) -> bool:
        """Starts an election out of turn, without pre-votes. Safety must not depend on them."""
        if not server.replica.node.may_lead:
            return False
        self._load_rivals(server, *self._leaders())
        server.feed(server.replica.node.start_election)
        return True

    def _load_rivals(self, *servers: SimServer) -> None:
        """Schedules a few writes and reads at each of these rival leaders, within one election timeout."""
        for server in servers:
            for _ in range(self._random.randint(0, RIVAL_CALLS_MAX)):
                delay = self._random.randint(1, ELECTION_TICKS * TICK_UNITS)
                self._env.schedule(delay, self._write_and_read, server, server.generation)

    def _write_and_read(self, server: SimServer, generation: int, healed: bool = False) -> None:
        """Reads from a server, and writes through it if it leads. Does nothing unless ``healed`` matches the phase."""
        if self.healed is not healed or not server.runs_as(generation) or server.is_paused:
            return
        if server.leads:
            frame = register_frame(self._random.getrandbits(63) | 1, 60_000)
            server.feed(server.replica.node.propose, [frame])
        if server.up:  # its power may have failed just now
            server.read()

    # ---- disks -----------------------------------------------------------------------------------------------

    def _slow_disk(self) -> bool:
        """Sets a new sync time for one disk, or for those of a majority. The longest times prefer a leader."""
        units = self._random.choice((1, 500, 3000, 20_000, 60_000))
        leaders = self._leaders()
        server = self._random.choice(leaders) if leaders and units >= 20_000 else self._draw_running()
        if server is None:
            return False
        slow = [server]
        if units <= 20_000 and self._random.random() < SLOW_TOGETHER:
            up = self._up()
            slow = self._random.sample(up, self._random.randint(len(up) // 2 + 1, len(up)))
            self._env.count("slow disks at a majority")
        for each in slow:
            each.disk.sync_s = units * UNIT_S
        return True

    def _slow_apply(self, server: SimServer) -> bool:
        server.clock.slot_s_max = self._random.choice((0.0, 0.05, 0.5, 3.0))
        return server.replica.settings.is_raw

    def _sync_error(self, server: SimServer) -> None:
        server.disk.fail_next_sync()

    def _full_disk(self, server: SimServer) -> None:
        server.disk.fill(copies_on_write=False)
        self._env.schedule(self._ticks(6 * ELECTION_TICKS), server.disk.free_space)

    # ---- snapshots -------------------------------------------------------------------------------------------

    def _snapshot(self, server: SimServer) -> bool:
        if not server.formed:
            return False
        server.feed(server.snapshots.take)
        return True

    def _absence(self, server: SimServer) -> bool:
        """Stops a server for so long that the others may compact slots that it needs."""
        if server.number in self._restarting:
            return False
        server.kill()
        self._restarting.add(server.number)
        ticks = self._random.randint(2 * ELECTION_TICKS, 12 * ELECTION_TICKS)
        self._env.schedule(ticks * TICK_UNITS, self._restart, server)
        for other in self._up():
            at = self._random.randint(ticks // 2, ticks)
            self._env.schedule(at * TICK_UNITS, self._snapshot_if_running, other)
        return True

    def _snapshot_if_running(self, server: SimServer) -> None:
        if not self.healed and server.up and server.formed and not server.is_paused:
            server.feed(server.snapshots.take)

    def _interrupt(self) -> bool:
        """Causes a power failure while a snapshot is taken, fetched or installed."""
        busy = [server for server in self._up() if server.loop.works_on_snapshot]
        if not busy:
            return False
        server = self._random.choice(busy)
        if self._random.random() < 0.7:
            server.arm(NEVER, self._random.randint(0, 8))
        else:
            server.arm(self._random.randint(0, 6))
        return True

    # ---- operators -------------------------------------------------------------------------------------------

    def _change(self, server: SimServer) -> bool:
        """Requests a random change of the members at a server, as an operator would."""
        configuration = server.configuration
        if configuration is None:
            return False
        change = self._draw_change(configuration)
        if not self._is_safe_change(configuration, change):
            return False
        request_id = self._random.getrandbits(63) | 1  # never 0

        def done(outcome: Configuration | MembershipRefused) -> None:
            if isinstance(outcome, MembershipRefused):
                self._env.count("change refused")
                return
            self._env.count(f"changed: {type(change).__name__}")
            if isinstance(change, c.AddMember | c.ReplaceMember) and not self.healed:
                self._env.schedule(TICK_UNITS, self.start_added, outcome)

        if isinstance(change, c.AddMember) and self._random.random() < 0.3:
            added = self._servers[number_of(change.member.member_id)]
            if not added.wanted:
                # The operator starts the server at once. It waits until a member knows that it was added.
                added.member_id, added.wanted = change.member.member_id, True
        server.feed(server.replica.member_requests.ask, request_id, change, done)
        return True

    def _draw_change(self, configuration: Configuration) -> c.Change:
        """Draws a change of the members. It prefers to promote learners, and to replace lost servers and leaders."""
        rnd = self._random
        members = configuration.members
        servers = self._servers.values()
        numbers = {number_of(member.member_id) for member in configuration.members}
        non_members = [server for server in servers if server.number not in numbers]
        is_small = len(configuration.nodes) < rnd.choice((2, 3, 4))
        learners = [m for m in members if m.learner and m.incarnation]
        if learners and rnd.random() < 0.5:
            return c.PromoteMember(rnd.choice(learners).member_id)
        draw = rnd.random()
        if non_members and (is_small or draw < 0.4):
            server = rnd.choice(non_members)
            member_id = self._new_id(server.number)
            promote = rnd.random() < 0.6
            return c.AddMember(replace(server.introduction, member_id=member_id, promote=promote))
        lost = [m for m in members if self._servers[number_of(m.member_id)].fatal_error]
        if lost and rnd.random() < 0.5:
            member_id = rnd.choice(lost).member_id
            if rnd.random() < 0.5:
                return c.RemoveMember(member_id)
            return c.ReplaceMember(member_id, self._new_id(number_of(member_id)))
        member = rnd.choice(members)
        leaders = [m for m in members if any(s.leads and s.node == m.incarnation for s in self._up())]
        if leaders and rnd.random() < 0.4:
            member = leaders[0]
        if draw < 0.55:
            return c.ReplaceMember(member.member_id, self._new_id(number_of(member.member_id)))
        if draw < 0.8 and not is_small:
            return c.RemoveMember(member.member_id)
        url = f"http://n{number_of(member.member_id)}:{rnd.randint(2380, 2399)}"
        return c.UpdateMember(member.member_id, url)

    def _new_id(self, number: int) -> int:
        """Returns an unused member ID from which ``number_of`` gets this server number."""
        self._added += 1
        return 100 * (1 + self._added) + number

    def _hand_over(self) -> bool:
        if not (leaders := self._leaders()):
            return False
        leader = self._random.choice(leaders)
        others = [server.node for server in self._up() if server is not leader]
        to = self._random.choice(others) if others and self._random.random() < 0.5 else None
        leader.feed(leader.replica.node.hand_over, to)  # None: the leader chooses its successor
        return True

    def _expire(self, server: SimServer) -> bool:
        """Proposes to expire a live session. That has no effect if the session executes a command first."""
        sessions = server.replica.machine.sessions()
        if not sessions:
            return False
        session = self._random.choice(sessions)
        frame = expire_frame(session.session, session.last_seq)
        delay = self._random.randint(1, ELECTION_TICKS // 2 * TICK_UNITS)
        server.later(delay, partial(server.feed, server.replica.node.propose, [frame]))
        return True

    # ---- links -----------------------------------------------------------------------------------------------

    def _keep_only(self, *links: tuple[int, int]) -> bool:
        self._network.cut(self._servers, self._servers)
        for link in links:
            self._network.link(*link)
        return len(self._servers) > 1

    def _isolate(self, server: SimServer) -> bool:
        self._network.separate([server.number], list(self._servers))
        return len(self._servers) > 1

    def _one_way(self, server: SimServer) -> bool:
        deaf = self._random.random() < 0.5
        others = self._some_others(server, self._random.choice((0.5, 1.0)))
        senders, receivers = (others, [server.number]) if deaf else ([server.number], others)
        self._network.cut(senders, receivers)
        return len(self._servers) > 1

    def _partition(self) -> bool:
        numbers = self._shuffled()
        at = self._random.randint(0, len(numbers))
        one, other = numbers[:at], numbers[at:]
        self._network.cuts.clear()
        self._network.separate(one, other)
        return bool(one and other)

    def _ragged(self) -> bool:
        """Cuts random links, each in one direction."""
        self._network.cuts.clear()
        for server in self._servers.values():
            self._network.cut([server.number], self._some_others(server, 0.4))
        return bool(self._network.cuts)

    def _quorum_loss(self) -> bool:
        """Leaves all servers connected to only one, which is not the leader (OmniPaxos, EuroSys 2023, section 2)."""
        numbers = self._shuffled()
        numbers.sort(key=lambda n: self._servers[n].leads)
        hub = numbers[0]
        return self._keep_only(*((hub, n) for n in numbers[1:]))

    def _chain(self) -> bool:
        return self._keep_only(*pairwise(self._shuffled()))

    def _constrained(self) -> bool:
        """Cuts off the leader, and connects the other servers only to a hub: the one whose log is furthest behind."""
        leaders = [n for n, server in self._servers.items() if server.leads]
        numbers = [n for n in self._shuffled() if n not in leaders[:1]]
        if not leaders or len(numbers) < 2:
            return False
        decided = {server.number: server.replica.node.decided_through for server in self._up()}
        hub = min(numbers, key=lambda n: decided.get(n, -1))
        return self._keep_only(*((hub, n) for n in numbers if n != hub))

    def _coup(self) -> bool:
        """Lets another server start an election while the leader is cut off from it, or from all servers."""
        leaders = [server for server in self._up() if server.leads and not server.is_paused]
        others = [server for server in self._up() if not server.leads and server.replica.node.may_lead]
        if not leaders or not others:
            return False
        old, new = self._random.choice(leaders), self._random.choice(others)
        self._network.separate([old.number], [new.number])
        if self._random.random() < 0.5:
            self._network.cut(self._servers, [old.number])
            self._network.cut([old.number], self._some_others(old, 0.5))
        self._load_rivals(old, new)
        if self._random.random() < 0.6:
            self._env.schedule(self._random.randint(1, 4 * TICK_UNITS), self._second_coup)
        new.feed(new.replica.node.start_election)
        return True

    def _second_coup(self) -> None:
        """Replaces the new leader, too, before all servers know what it has decided."""
        if not self.healed:
            self._network.cuts.clear()
            if self._coup():
                self._env.count("coup")

    def _break_streams(self) -> bool:
        streams = self._network.connected()
        if not streams:
            return False
        a, b = self._random.choice(streams)
        self._network.break_stream(self._servers[a], self._servers[b])
        return True

    def _reconnect(self) -> bool:
        was_cut = bool(self._network.cuts)
        self._network.cuts.clear()
        return was_cut
