"""A simulated client that makes unary calls, and the errors of a server's own sessions that it must detect."""

from dataclasses import replace

import pytest

from paxos_rsm.codec.frames import expire_frame
from paxos_rsm.errors import Unavailable, UnknownOutcome
from paxos_rsm.replica.own_sessions import OwnSessions
from paxos_rsm.sim import run_seed, unary_client
from tests.unit.sim.helpers import broken, calm, follower, formed, quiet, the_leader, until


def started(**changes):
    """Returns a cluster with a leader, and a client whose first calls are answered."""
    simulation = formed(unary_clients=1, **changes)
    (client,) = simulation.unary_clients
    client.start()
    until(simulation, lambda: client.answered > 5, "answers")
    return simulation, client


def open_call(simulation, client):
    """Plays until a call has no answer yet. Returns it."""
    until(simulation, lambda: client.has_commands, "a call in flight")
    return next(call for call in client._calls if call.is_open)


def test_answers_come_through_the_sessions_of_all_servers_and_are_in_the_history():
    simulation, client = started()
    until(
        simulation,
        lambda: len({call._server for call in client._calls if call.is_answered}) == 3,
        "answers of all servers",
    )
    calls = [each for each in simulation.history if each.client == client.number]
    assert len(calls) == client.answered
    assert len({each.session for each in calls}) >= 3


def test_a_call_whose_server_dies_has_the_outcome_that_the_log_knows():
    simulation, client = started()
    call = open_call(simulation, client)
    until(simulation, lambda: client._executions.place(call.command) or call.is_answered)
    call = open_call(simulation, client)
    call._server.kill()
    assert not call.is_open
    call._server.boot()
    client.end()
    until(simulation, lambda: not client.has_commands, "all last calls are answered")
    client.judge()
    unknown = {each.request for each in simulation.history if each.returned_at is None}
    assert unknown == {
        each.command
        for each in client._calls
        if not each.is_answered and client._executions.place(each.command) is not None
    }


def test_a_server_that_was_removed_before_it_joined_owes_no_answer():
    simulation = formed(unary_clients=1, change=1e-9)
    (client,) = simulation.unary_clients
    stranger = next(server for server in simulation.servers.values() if server.joins)
    stranger._told_ids = {101, 102, 103}
    stranger.boot()
    client._call(stranger)
    assert stranger.up
    assert not client.has_commands


def test_an_executed_command_that_counts_as_refused_is_found():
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


@pytest.mark.parametrize("users", [0.0, 0.2])
def test_runs_with_faults_and_such_clients_are_green(users):
    result = run_seed(5, events=1000, changes={"unary_clients": 2, "kill": 0.05, "users": users})
    assert result.failure is None
    assert result.fired["unary calls answered"] > 0


@pytest.mark.parametrize("has_ended", [False, True], ids=["results are kept", "sessions have ended"])
def test_commands_that_a_server_learns_from_a_snapshot(has_ended, monkeypatch):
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
    until(simulation, lambda: all(client._executions.place(call.command) for call in client._calls))
    places = {client._executions.place(call.command) for call in client._calls}
    if has_ended:
        numbers = {session for session, _ in places}
        ending = [each for each in leader.replica.machine.sessions() if each.session in numbers]
        frames = [expire_frame(each.session, each.last_seq) for each in ending]
        leader.feed(leader.replica.node.propose, frames)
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
    simulation.network.cuts = set()
    until(simulation, lambda: not client.has_commands, "every call has an outcome", 4000)
    assert simulation.stage.fired["installed a snapshot"]
    assert client.answered == (0 if has_ended else 3)
    client.judge()


def test_there_are_none_for_other_state_machines():
    """Their commands may be equal."""
    assert len(calm(unary_clients=2).unary_clients) == 2
    assert calm(unary_clients=2, workload=object()).unary_clients == []
