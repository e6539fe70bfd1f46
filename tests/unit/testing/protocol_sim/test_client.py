"""The errors that a simulated client must detect."""

from dataclasses import replace

from paxos_rsm.errors import SessionExpired
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS
from tests.unit.testing.protocol_sim.helpers import answered, broken, busy, quiet, the_leader, until


def started(**changes):
    """Returns a cluster with a leader and its only client, which has some results."""
    simulation = busy(**changes)
    return simulation, simulation.clients[0]


class TestSessions:
    def test_a_false_session_expiry_and_a_wrong_result_are_reported(self):
        simulation, client = started()
        with broken("11", "has ended, but the log has not ended it"):
            client.failed(SessionExpired("it has ended"))
        until(simulation, lambda: bool(client.window.in_flight))
        with broken("11", "of session"):
            client.results(next(iter(client.window.in_flight)), [b"not this"])

    def test_the_commands_of_an_expired_session_are_replaced(self):
        """The liveness check at the end of a run waits for a fixed number of results."""
        simulation, client = started(replica=replace(quiet()["replica"], session_timeout_ms=4_000))
        until(simulation, lambda: bool(client.window.in_flight))
        client.commands_left = 0
        unanswered = len(client.window.in_flight)

        # The client disconnects, and sleeps for longer than its session lives.
        client._server.feed(client._handle.close)
        client._leave()
        client._wakes_at = simulation.env.now + 60 * TICK_UNITS
        until(simulation, lambda: simulation.env.fired["session expired"])
        answered(simulation, client, unanswered)


class TestReads:
    def test_a_read_from_the_state_of_another_slot_is_reported(self):
        simulation, client = started()
        server = client._server = the_leader(simulation)
        with broken("8", "gets the state of another slot"):
            server.feed(_read_at_once, client, server, 1)

    def test_a_wrong_answer_is_reported(self, monkeypatch):
        simulation, client = started()
        server = client._server = the_leader(simulation)
        simulation.oracle.applied_through = server.replica.machine.applied_slot
        monkeypatch.setattr(server.replica.machine, "query", lambda request: b"nonsense")
        with broken("11", "was answered b'nonsense'"):
            server.feed(_read_at_once, client, server)

    def test_a_stale_read_is_reported(self):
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
    read = server.replica.reads.add
    try:
        server.replica.reads.add = lambda done: done(server.replica.machine.applied_slot + beyond)
        client._read()
    finally:
        server.replica.reads.add = read
