"""A simulated client that makes unary calls, and the errors of a server's own sessions that it must detect."""

from dataclasses import replace

import pytest

from paxos_rsm.calls.sessions.own_sessions import OwnSessions
from paxos_rsm.errors import Unavailable, UnknownOutcome
from paxos_rsm.slot_log.codec.frames import expire_frame
from paxos_rsm.testing.protocol_sim import unary_client
from tests.unit.testing.protocol_sim.helpers import broken, follower, formed, quiet, the_leader, until


def started(**changes):
    """Returns a cluster with a leader, and a client whose first calls are answered."""
    simulation = formed(unary_clients=1, **changes)
    (client,) = simulation.unary_clients
    client.start()
    until(simulation, lambda: client.answered > 5, "answers")
    return simulation, client


def test_an_executed_command_that_counts_as_refused_is_found():
    """For an executed command, UnknownOutcome is a legal answer, but Unavailable is not."""
    simulation, client = started()
    client.end()
    until(simulation, lambda: not client.has_commands)
    client._calls[0].is_answered = False
    client._calls[0].set_exception(UnknownOutcome("nothing is known"))
    client.judge()
    client._calls[0].set_exception(Unavailable("it was not executed"))
    with broken("11", "was executed, but its client was told: it was not executed"):
        client.judge()


def test_a_command_that_is_executed_twice_is_found(monkeypatch):
    send = OwnSessions.send

    def send_twice(own, command, waiter, caller=None):
        send(own, command, waiter, caller)
        send(own, command, waiter, caller)

    simulation, client = started()
    monkeypatch.setattr(OwnSessions, "send", send_twice)
    server = the_leader(simulation)
    with broken("11", "was made once, but executed 2 times"):
        client._call(server)
        until(simulation, lambda: False, "the failure")


@pytest.mark.parametrize("has_ended", [False, True], ids=["results are kept", "sessions have ended"])
def test_calls_get_their_outcome_when_their_server_catches_up_by_snapshot(has_ended, monkeypatch):
    """A server sends commands while it hears nothing. The others execute them, and compact the log."""
    monkeypatch.setattr(unary_client, "COMMANDS_MAX", 1)
    settings = replace(quiet()["replica"], snapshot_log_bytes=1500)
    simulation = formed(unary_clients=1, replica=settings)
    server, leader = follower(simulation), the_leader(simulation)
    until(simulation, lambda: all(each.number for each in server.own_sessions._sessions), "open sessions")
    others = [other for other in simulation.servers.values() if other is not server]
    simulation.network.cuts = {(other.number, server.number) for other in others}
    (client,) = simulation.unary_clients
    for _ in range(3):  # one more than there are sessions, so that one session has two frames
        client._call(server)
    known = max(server.replica.node.log.slots)
    until(simulation, lambda: all(client._executions.execution_of(call.command) for call in client._calls))
    positions = {client._executions.execution_of(call.command) for call in client._calls}
    if has_ended:
        numbers = {session for session, _ in positions}
        ending = [each for each in leader.replica.machine.sessions() if each.session in numbers]
        frames = [expire_frame(each.session, each.last_seq) for each in ending]
        leader.feed(leader.replica.node.propose, frames)

    # Another client writes until the other servers have compacted these commands.
    (busy,) = simulation.clients
    busy.home = leader.number
    busy.start()
    until(
        simulation,
        lambda: all(other.replica.node.compacted_through > known + 20 for other in others),
        "the others have compacted",
        4000,
    )
    assert client.has_commands

    # After the links heal, the results come from the snapshot, unless their sessions have ended.
    simulation.network.cuts = set()
    until(simulation, lambda: not client.has_commands, "every call has an outcome", 4000)
    assert simulation.env.fired["installed a snapshot"]
    assert client.answered == (0 if has_ended else 3)
    client.judge()
