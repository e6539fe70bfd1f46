"""One simulated client: how it moves between servers, and the errors that it must detect."""

import pytest

from paxos_rsm._proto.session_pb2 import Frame
from paxos_rsm.errors import ResourceExhausted, SessionExpired, Unavailable
from paxos_rsm.replica.replica_settings import ReplicaSettings
from paxos_rsm.sim import client as client_module
from paxos_rsm.sim import simulation as simulation_module
from paxos_rsm.sim.scenario import TICK_UNITS
from paxos_rsm.sim.simulation import Simulation
from paxos_rsm.sim.workload import KvWorkload
from tests.forms import of_form
from tests.unit.sim.helpers import answered, broken, busy, follower, formed, play, quiet, the_leader, until


@pytest.fixture
def frames(monkeypatch):
    """Records every frame of all clients: session, first sequence number, received below, commands."""
    made = []

    class Spy:
        @staticmethod
        def FromString(data):
            frame = Frame.FromString(data)
            made.append((frame.session, frame.first_seq, frame.received_below, tuple(frame.commands)))
            return frame

    monkeypatch.setattr(client_module, "Frame", Spy)
    return made


def started(**changes):
    """Returns a cluster with a leader and its only client, which has some results."""
    simulation = busy(**changes)
    return simulation, simulation.clients[0]


class TestCommands:
    def test_each_is_answered_once_in_order_of_its_number(self, frames):
        simulation, client = started(in_flight_max=4, frame_commands_max=3)
        answered(simulation, client, 100)
        writes = [asked for asked in simulation.history if not asked.is_read]
        assert len(writes) == client.answered == client.window.next_seq - 1 - len(client.window.in_flight)
        in_order = {first + n: each for _, first, _, part in frames for n, each in enumerate(part)}
        assert [asked.request for asked in writes] == [in_order[seq] for seq in range(1, len(writes) + 1)]
        assert all(asked.returned_at is not None and asked.called_at <= asked.returned_at for asked in writes)
        assert {session for session, *_ in frames} == {client.window.session}
        assert max(len(commands) for *_, commands in frames) == 3
        assert all(received_below <= first for _, first, received_below, _ in frames)

    def test_a_client_may_be_given_a_number_of_commands_and_one_server(self):
        simulation = formed(reads=0.5)
        (client,) = simulation.clients
        client.home, client.commands_left = 2, 7
        client.start()
        until(simulation, lambda: client.answered == 7 and client.read > 0)
        assert client._server.number == 2
        play(simulation, 50)
        assert client.answered == 7
        assert client.window.next_seq == 8

    def test_results_of_an_attachment_that_it_has_left_are_lost(self):
        simulation, client = started()
        sink = client._sink
        until(simulation, lambda: bool(client.window.in_flight))
        before = dict(client.window.in_flight)
        client._move()
        assert not sink.current
        sink.results(next(iter(before)), [b"from the past"])
        sink.opened(client.window.session + 1, 1)
        sink.failed(SessionExpired("from the past"))
        assert client.window.in_flight == before


class TestGoingElsewhere:
    def test_with_the_same_session_and_what_has_no_result_in_other_frames(self, frames):
        simulation, client = started(in_flight_max=12, frame_commands_max=3)
        session = client.window.session
        homes = []
        for _ in range(of_form(4, 12)):
            until(simulation, lambda: len(client.window.in_flight) > 3, "something is in flight")
            server = client._server
            homes.append(server.number)
            server.kill()
            answered(simulation, client, 12)
            server.boot()
            play(simulation, 4)
        assert len(set(homes)) > 1
        assert client.window.session == session
        sent = {}
        for _, first, _, commands in frames:
            for seq in range(first, first + len(commands)):
                sent.setdefault(seq, set()).add((first, len(commands)))
        assert any(len(cuts) > 1 for cuts in sent.values())
        by_seq = {(first + n, each) for _, first, _, commands in frames for n, each in enumerate(commands)}
        assert len(by_seq) == len(sent)  # each number belongs to one command, whichever server gets it
        assert simulation.stage.fired["session expired"] == 0

    def test_when_it_hears_nothing(self):
        simulation, client = started(patience_ticks=12, servers=5)
        server = client._server
        for other in simulation.servers:
            simulation.network.cuts |= {(server.number, other), (other, server.number)}
        until(simulation, lambda: client._server is not server, "it goes elsewhere")
        assert simulation.stage.fired["impatience"] >= 1
        answered(simulation, client, 5)

    @pytest.mark.parametrize("error", [Unavailable("it stops"), ResourceExhausted("too much waits")])
    def test_when_its_server_takes_no_more(self, error, monkeypatch):
        simulation, client = started(in_flight_max=12)
        handle = client._handle
        refused = 0

        def refuse(*args):
            nonlocal refused
            refused += 1
            raise error

        monkeypatch.setattr(handle, "submit", refuse)
        until(simulation, lambda: client._handle is not handle, "it goes elsewhere")
        assert refused > 0
        answered(simulation, client, 5)


SHORT = ReplicaSettings(tick_ms=250, resend_ticks=10, session_timeout_ms=3_000)


class TestSessions:
    def test_one_that_has_expired_ends_with_outcomes_unknown_and_another_begins(self):
        simulation, client = started(replica=SHORT, in_flight_max=12)
        session = client.window.session
        until(simulation, lambda: len(client.window.in_flight) > 2)
        waiting = {each.data for each in client.window.in_flight.values()}
        client._random.seed(4711)
        client._leave()
        client._wakes_at = simulation.stage.now + 100 * TICK_UNITS
        play(simulation, 90)
        assert client.window.in_flight
        assert simulation.stage.fired["session expired"] == 0
        until(simulation, lambda: simulation.stage.fired["session expired"] == 1)
        answered(simulation, client, 5)
        assert client.window.session != session
        unknown = [each for each in simulation.history if each.returned_at is None]
        assert {each.request for each in unknown} == waiting
        assert {each.result for each in unknown} == {None}
        assert client.answered == sum(
            not each.is_read and each.returned_at is not None for each in simulation.history
        )

    def test_a_client_may_end_its_own(self):
        simulation, client = started(ends=0.3, in_flight_max=1)
        sessions = {client.window.session}
        while len(sessions) < 5:
            simulation.stage.next()
            sessions.add(client.window.session)
        assert simulation.stage.fired["session ended"] >= len(sessions) - 2
        assert simulation.stage.fired["session expired"] == 0
        leader = the_leader(simulation)
        until(simulation, lambda: leader.replica.machine.session_count < 4, "those that ended are gone")

    def test_a_client_may_be_away(self):
        simulation, client = started(sleeps=0.3)
        stage = simulation.stage
        until(simulation, lambda: client._wakes_at > stage.now + 10 * TICK_UNITS, "a long sleep", 5000)
        since, wakes_at = stage.now, client._wakes_at
        until(simulation, lambda: stage.now >= wakes_at + TICK_UNITS)
        assert not [each for each in simulation.history if since < each.called_at < wakes_at]
        until(simulation, lambda: simulation.history[-1].called_at > wakes_at, "it acts again", 5000)
        assert stage.fired["sleep"] > 0

    def test_a_wrong_answer_and_a_wrong_end_are_told(self):
        simulation, client = started()
        with broken("11", "has ended, but the log has not ended it"):
            client.failed(SessionExpired("it has ended"))
        until(simulation, lambda: bool(client.window.in_flight))
        with broken("11", "of session"):
            client.results(next(iter(client.window.in_flight)), [b"not this"])


class TestReads:
    def test_without_a_leader_they_are_refused(self):
        simulation, client = started(reads=1.0, patience_ticks=10_000)
        client.home = follower(simulation).number
        client._move()
        answered(simulation, client, 2)
        for other in simulation.servers:
            simulation.network.cuts |= {(client.home, other), (other, client.home)}
        until(simulation, lambda: simulation.stage.fired["read refused"] > 0)

    def test_one_from_the_state_of_another_slot_is_broken(self):
        simulation, client = started()
        server = client._server = the_leader(simulation)
        with broken("8", "gets the state of another slot"):
            server.feed(_read_at_once, client, server, 1)

    def test_a_wrong_answer_is_broken(self, monkeypatch):
        simulation, client = started()
        server = client._server = the_leader(simulation)
        simulation.oracle.applied_through = server.replica.machine.applied_slot
        monkeypatch.setattr(server.replica.machine, "query", lambda request: b"nonsense")
        with broken("11", "was answered b'nonsense'"):
            server.feed(_read_at_once, client, server)

    def test_a_stale_one_is_broken(self):
        simulation, client = started()
        server = client._server = the_leader(simulation)
        simulation.oracle.applied_through = server.replica.machine.applied_slot
        simulation.oracle.applied_through += (
            1  # another server has applied a slot that this one does not know
        )
        with broken("8", "had been applied when it was asked"):
            server.feed(_read_at_once, client, server)


def _read_at_once(client, server, beyond=0):
    """Grants a read at the current state, without asking the leader. ``beyond`` falsifies the reported slot."""
    read = server.replica.read
    try:
        server.replica.read = lambda done: done(server.replica.machine.applied_slot + beyond)
        client._read()
    finally:
        server.replica.read = read


def test_no_history_is_kept_where_nobody_asked(monkeypatch):
    """The default workload always records a history and judges it. A user's workload records one only on request."""
    monkeypatch.setattr(simulation_module, "judge", None)
    assert Simulation(1).history == []
    assert Simulation(1, workload=KvWorkload(), history=True).history == []
    simulation = Simulation(1, workload=KvWorkload(), changes=quiet(), events=300)
    assert simulation.run().failure is None
    assert simulation.history is None
    assert simulation.stage.fired["commands answered"] > 0
