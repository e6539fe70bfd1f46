"""Every fault does what its name says, stays within the limits of the protocol, and can be healed."""

import errno

import pytest

from paxos_rsm.sim.engine.disk import DATA_DIRECTORY
from paxos_rsm.sim.faults import MEMBER_FAULTS
from paxos_rsm.sim.scenario import ELECTION_TICKS, TICK_UNITS, UNIT_S
from paxos_rsm.sim.simulation import Simulation
from paxos_rsm.storage.memory import MemoryFiles
from tests.forms import LONG, of_form
from tests.unit.sim.helpers import answered, calm, follower, formed, is_whole, play, quiet, the_leader, until


def ready(name, servers=5, seed=1, **changes):
    """Returns a cluster with a leader and a client. From the next tick on, this fault happens at every tick."""
    slow = {"client_units": TICK_UNITS}  # mostly ticks, few commands
    simulation = formed(servers, **(slow | changes | {"seed": seed, name: 1.0}))
    simulation.clients[0].start()
    answered(simulation, simulation.clients[0], 3)
    return simulation


def struck(name, **changes):
    """Like :func:`ready`, right after the fault has happened."""
    simulation = ready(name, **changes)
    simulation.weather.begin()
    until(simulation, lambda: simulation.stage.fired[name] > 0, name)
    return simulation


def cut_of(simulation):
    return simulation.network.cuts


def kept_of(simulation):
    """Returns the links that work. Each must work in both directions."""
    numbers = list(simulation.servers)
    links = {(a, b) for a in numbers for b in numbers if a != b} - cut_of(simulation)
    assert {(b, a) for a, b in links} == links
    return {(a, b) for a, b in links if a < b}


def power_losses(simulation):
    return sum(n for name, n in simulation.stage.fired.items() if name.startswith("power loss"))


def down(simulation):
    return [server for server in simulation.servers.values() if not server.up]


LINK_FAULTS = ("isolate", "one-way", "partition", "ragged", "quorum-loss", "chain", "constrained", "coup")
SEEDS = pytest.mark.parametrize("seed", range(1, of_form(4, 6)))


class TestServers:
    def test_usurp(self):
        """A server starts an election although all servers hear the leader."""
        simulation = ready("usurp")
        ballots = len(simulation.oracle.ballots)
        simulation.weather.begin()
        until(simulation, lambda: simulation.stage.fired["usurp"] == 1)
        until(simulation, lambda: len(simulation.oracle.ballots) > ballots, ticks=3)

    def test_who_is_down_is_started_again(self):
        simulation = struck("kill", restart_ticks=2)
        (server,) = down(simulation)
        simulation.weather._faults.clear()
        until(simulation, lambda: server.up, ticks=6)
        assert server.boot_count == 2
        server.lost = "its disk is gone"
        server.kill()
        play(simulation, 20)
        assert not server.up

    def test_nothing_happens_to_nobody(self):
        servers = {"slow-disk", "sync-error", "full-disk", "crash", "kill", "pause", "usurp", "wipe", "flip"}
        links = {"isolate", "one-way", "coup", "constrained", "streams", "reconnect"}
        for name, _, make in calm(3, **dict.fromkeys(MEMBER_FAULTS, 1.0)).weather._faults:
            if name in servers | links:
                assert not make(), name


class TestDisks:
    def test_full_for_a_while(self):
        simulation = struck("full-disk")
        (full,) = [s for s in simulation.servers.values() if s.files.capacity_bytes is not None]
        assert full.files.capacity_bytes <= full.files.used_bytes
        simulation.weather._faults.clear()
        until(simulation, lambda: full.files.capacity_bytes is None, ticks=6 * ELECTION_TICKS + 1)

    @SEEDS
    def test_a_bit_turns_over(self, seed):
        simulation = ready("flip", seed=seed, restart_ticks=40)
        simulation.weather.begin()
        play(simulation, 3)
        assert simulation.stage.fired["flip"] == 0  # bits flip only on the disks of stopped servers
        server = follower(simulation)
        server.kill()
        paths = server.files.paths(DATA_DIRECTORY)
        before = {path: server.files.read(path) for path in paths}
        until(simulation, lambda: simulation.stage.fired["flip"] == 1)
        differ = [
            (path, at, old ^ new)
            for path in paths
            for at, (old, new) in enumerate(zip(before[path], server.files.read(path), strict=True))
            if old != new
        ]
        assert len(differ) == 1
        assert differ[0][2].bit_count() == 1
        assert "LOCK" not in differ[0][0]
        assert server.spoilt


class TestWhatNoProtocolSurvives:
    @pytest.mark.parametrize(
        ("servers", "phase2", "losable"), [(1, 0, 0), (2, 0, 0), (3, 0, 1), (5, 0, 2), (5, 4, 1), (4, 1, 0)]
    )
    def test_no_more_disks_are_spoilt_than_can_be_lost(self, servers, phase2, losable):
        rates = {"wipe": 0.2, "flip": 0.2, "kill": 0.2, "phase2": phase2}
        simulation = Simulation(1, events=of_form(250, 400) * servers, changes=quiet(servers) | rates)
        assert simulation.scenario.losable == losable
        result = simulation.run()
        assert result.failure is None
        assert len([s for s in simulation.servers.values() if s.spoilt]) == losable
        assert bool(result.fired["wipe"] + result.fired["flip"]) == bool(losable)

    def test_nor_the_last_that_knows_who_they_are(self):
        simulation = calm(3, wipe=1.0)
        for server in simulation.servers.values():
            server.boot()
        ((_, _, wipe),) = simulation.weather._faults
        assert not wipe()
        simulation.clients[0].start()  # a commit reaches the disk with the next write
        until(simulation, lambda: all(s.knows_genesis for s in simulation.servers.values()))
        assert wipe()
        assert not any(wipe() for _ in range(20) if not down(simulation)[0].spoilt)


def cuts(simulation, name):
    """Lets a fault happen often, each time with all links whole. Yields the links that it cuts."""
    (make,) = [make for fault, _, make in simulation.weather._faults if fault == name]
    for _ in range(20):
        simulation.network.cuts = set()
        if make():
            yield simulation.network.cuts


@pytest.fixture(scope="module")
def five():
    """A cluster in which nothing happens by itself."""
    return formed(5, **dict.fromkeys(LINK_FAULTS, 1.0))


class TestLinks:
    def test_isolate(self, five):
        for cut in cuts(five, "isolate"):
            (alone,) = [n for n in five.servers if all(n in link for link in cut)]
            others = [n for n in five.servers if n != alone]
            assert cut == {(alone, n) for n in others} | {(n, alone) for n in others}

    def test_one_way(self, five):
        ways = set()
        for cut in cuts(five, "one-way"):
            if len(cut) > 1:
                senders, receivers = {a for a, _ in cut}, {b for _, b in cut}
                assert (len(senders) == 1) != (len(receivers) == 1)
                ways.add(len(senders) == 1)
            assert not {(b, a) for a, b in cut} & cut
        assert ways == {True, False}  # the server cannot send, or it cannot receive

    def test_partition(self, five):
        for cut in cuts(five, "partition"):
            one = {1} | {n for n in five.servers if n != 1 and (1, n) not in cut}
            other = set(five.servers) - one
            assert other
            assert cut == {(a, b) for a in one for b in other} | {(b, a) for a in one for b in other}

    def test_ragged(self, five):
        found = list(cuts(five, "ragged"))
        assert all(0 < len(cut) < 20 for cut in found)
        assert any((a, b) in cut and (b, a) not in cut for cut in found for a, b in cut)

    def test_quorum_loss(self, five):
        for _ in cuts(five, "quorum-loss"):
            kept = kept_of(five)
            (hub,) = [n for n in five.servers if all(n in link for link in kept)]
            assert len(kept) == 4
            assert not five.servers[hub].leads

    def test_chain(self, five):
        for _ in cuts(five, "chain"):
            kept = kept_of(five)
            degrees = sorted(sum(n in link for link in kept) for n in range(1, 6))
            assert degrees == [1, 1, 2, 2, 2]
            reached = {1}
            for _ in range(5):
                reached |= {n for link in kept if reached & set(link) for n in link}
            assert reached == {1, 2, 3, 4, 5}

    @SEEDS
    def test_constrained(self, seed):
        simulation = ready("constrained", seed=seed, client_units=150)
        leader, behind, (client,) = the_leader(simulation), follower(simulation), simulation.clients
        client.home = leader.number
        client._move()
        behind.pause(5 * TICK_UNITS)
        answered(simulation, client, 5)
        simulation.weather.begin()
        until(simulation, lambda: simulation.stage.fired["constrained"] == 1)
        assert behind.paused_until > simulation.stage.now
        others = set(simulation.servers) - {leader.number, behind.number}
        assert kept_of(simulation) == {(min(n, behind.number), max(n, behind.number)) for n in others}

    def test_coup(self):
        one_way = 0
        for seed in range(1, 7):
            simulation = ready("coup", 3, seed)
            leader, ballots = the_leader(simulation), len(simulation.oracle.ballots)
            simulation.weather.begin()
            until(simulation, lambda s=simulation: s.stage.fired["coup"] == 1)
            cut = cut_of(simulation)
            assert cut
            assert all(leader.number in link for link in cut)
            one_way += any((b, a) not in cut for a, b in cut)
            until(simulation, lambda s=simulation, n=ballots: len(s.oracle.ballots) > n, ticks=3)
        assert one_way > 0

    def test_reconnect(self):
        simulation = ready("reconnect")
        simulation.weather.begin()
        play(simulation, 3)
        assert simulation.stage.fired["reconnect"] == 0  # no link was cut
        cut_of(simulation).add((1, 2))
        until(simulation, lambda: simulation.stage.fired["reconnect"] == 1)
        assert cut_of(simulation) == set()


class TestSpells:
    def test_nothing_goes_wrong_before_it_may(self):
        simulation = ready("kill", forms_first=True)
        simulation.weather.begin()
        play(simulation, 20)
        assert simulation.stage.fired["kill"] == 0
        simulation.weather.held_back = False
        play(simulation, 3)
        assert simulation.stage.fired["kill"] > 0

    def test_spells_come_and_go(self):
        simulation = ready("slow-disk", 1, calm=0.5)
        simulation.weather.begin()
        seen, fired = set(), []
        for _ in range(200):
            play(simulation, 1)
            seen.add(simulation.weather._is_calm)
            fired.append(simulation.stage.fired["slow-disk"])
        assert seen == {True, False}
        assert 0 < fired[-1] < 199


def _spoil(simulation):
    one, two, three, four, five = simulation.servers.values()
    simulation.network.cuts |= {(1, 2), (2, 1), (3, 4)}
    one.pause(1000 * TICK_UNITS)
    two.disk.sync_s = 20_000 * UNIT_S
    two.arm(3)
    three.files.fail("fdatasync", 1, errno.EIO)
    three.files.capacity_bytes = three.files.used_bytes
    four.files.power_off_after(2)
    five.kill()


def test_healing_undoes_everything():
    simulation = ready("kill")
    _spoil(simulation)
    simulation.weather.begin()
    simulation.weather.heal()
    assert simulation.weather.over
    assert cut_of(simulation) == set()
    for server in simulation.servers.values():
        assert server.up
        assert (server.paused_until, server.disk.sync_s, server.armed) == (0, UNIT_S, None)
        assert server.files.capacity_bytes is None
    simulation.clients[0].start()
    until(simulation, lambda: is_whole(simulation))
    answered(simulation, simulation.clients[0], 30)
    until(simulation, lambda: is_whole(simulation))
    assert simulation.stage.fired["kill"] == simulation.stage.fired["stopped by its disk"] == 0
    assert power_losses(simulation) == 0


def test_but_for_disks_that_are_lost():
    simulation = ready("kill")
    server = follower(simulation)
    server.kill()
    server.spoilt, server.disk.files = True, MemoryFiles()
    simulation.weather.heal()
    until(simulation, lambda: bool(server.lost), "the others refuse it")
    simulation.weather.heal()
    assert not server.up


# A cluster needs 20,000 events to find a wrong state here. test_losses.py has cheaper cases of that fault.
@pytest.mark.parametrize("name", [name for name in MEMBER_FAULTS if LONG or name != "diverge"])
def test_every_fault_comes_and_a_cluster_survives_it(name):
    """Each fault alone and at a high rate. Faults of links need five servers to differ from each other."""
    rates = {name: 0.2 if name == "blackout" else 0.3}
    rates |= {
        "flip": {"kill": 0.2},
        "reconnect": {"partition": 0.2},
        "interrupt": {"snapshot": 0.3},
        "rot": {"kill": 0.2, "snapshot": 0.3},
    }.get(name, {})
    slow = {"forms_first": True, "client_units": 1000, "in_flight_max": 1}  # mostly ticks, few commands
    # Changes, flipped bits and wrong states have many effects, which take longer to come.
    is_slow = name in (*LINK_FAULTS, "change", "flip", "diverge")
    servers, events = (5, of_form(1000, 1500)) if is_slow else (3, of_form(600, 800))
    for seed in range(1, 6):
        result = Simulation(seed, events=events, changes=quiet(servers) | slow | rates).run()
        assert result.failure is None
        if result.fired[name]:
            return
    pytest.fail(f"in five runs, {name} never came")
