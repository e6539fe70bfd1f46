"""Simulations without random events, for tests that play them step by step."""

import re
from contextlib import contextmanager
from random import Random

import pytest

from paxos_rsm.paxos.settings import Settings
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.testing.engine.failure import Broken, SimResult
from paxos_rsm.testing.engine.faults import MEMBER_FAULTS
from paxos_rsm.testing.engine.runner import cores, results
from paxos_rsm.testing.protocol_sim.member_run import QUIET, MemberRun
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS, TICK_UNITS, Scenario
from paxos_rsm.testing.protocol_sim.simulation import Simulation
from tests.support.forms import short_or_long


@contextmanager
def broken(rule, says):
    """Expects that the block breaks exactly this rule."""
    with pytest.raises(Broken, match=re.escape(says)) as caught:
        yield
    assert caught.value.rule == rule


def quiet(servers=3, **changes):
    """Returns parameters of a scenario without chance and faults, with these changes."""
    calm = {
        **QUIET,
        "servers": servers,
        "phase2": 0,
        "settings": Settings(
            heartbeat_ticks=1, election_ticks=ELECTION_TICKS, retransmit_ticks=3, window_slots=4
        ),
        "replica": ReplicaSettings(
            tick_ms=250, resend_ticks=10, session_timeout_ms=60_000, snapshot_part_bytes=600
        ),
        "segment_bytes": 16 << 10,
        "tick_units": (TICK_UNITS,) * servers,
        "delay_units": 20,
        "distance_units": 0,
        "sync_units": 10,
        "restart_ticks": 2,
        "client_units": 150,
        "in_flight_max": 4,
        "frame_commands_max": 3,
        "reads": 0.3,
        "patience_ticks": 12,
        "forms_first": False,
        "digest_slots": 8,
        "drift_percent": 0,
        "objects": False,
    }
    return calm | dict.fromkeys(MEMBER_FAULTS, 0.0) | changes


def calm(servers=3, *, seed=1, workload=None, traced=False, **changes):
    """Returns a simulation without faults in which no server has started yet."""
    return Simulation(seed, changes=quiet(servers, **changes), workload=workload, traced=traced, history=True)


def until(simulation, holds, what="", ticks=400):
    """Plays until ``holds`` returns true. Fails after this number of ticks."""
    env = simulation.env
    end = env.now + ticks * TICK_UNITS
    while not holds():
        assert env.now <= end, f"in {ticks} ticks this did not come: {what or 'what was waited for'}"
        env.step()


def play(simulation, ticks):
    pass_units(simulation.env, ticks * TICK_UNITS)


def leader_of(simulation):
    """Returns the leader if there is exactly one and all running servers follow it."""
    up = [server for server in simulation.servers.values() if server.up]
    leaders = [server for server in up if server.leads]
    if len(leaders) != 1 or any(server.replica.node.leader is None for server in up):
        return None
    (leader,) = leaders
    told = {server.replica.node.leader for server in up}
    return leader if len(told) == 1 and {each[0] for each in told if each} == {leader.node} else None


def formed(servers=3, **changes):
    """Returns a cluster that has formed and has a leader."""
    simulation = calm(servers, **changes)
    first = [server for server in simulation.servers.values() if server.wanted]
    for server in first:
        server.boot()
    until(simulation, lambda: all(server.formed for server in first), "everybody has formed")
    until(simulation, lambda: leader_of(simulation) is not None, "a leader")
    return simulation


def the_leader(simulation):
    """Returns the leader. Fails if there is none."""
    leader = leader_of(simulation)
    assert leader is not None
    return leader


def follower(simulation):
    """Returns a running server that does not lead."""
    return next(server for server in simulation.servers.values() if server.up and not server.leads)


def answered(simulation, client, more):
    """Plays until a client has this number of new results."""
    wanted = client.answered + more
    until(simulation, lambda: client.answered >= wanted, f"{more} more results")


def is_whole(simulation):
    """Whether all servers run, follow one leader, and have applied the same slots."""
    servers = simulation.servers.values()
    return (
        all(server.up for server in servers)
        and leader_of(simulation) is not None
        and len({server.replica.machine.applied_slot for server in servers}) == 1
    )


def scenario(servers=3, **changes):
    """Returns a scenario without chance and faults, with these changes."""
    return Scenario.draw(Random(1)).but(quiet(servers, **changes))


def pass_units(env, units):
    """Advances the time, and plays everything that happens meanwhile."""
    end = env.now + units
    env.schedule(units, lambda: None)
    while env.now < end:
        env.step()


def busy(**changes):
    """Returns a cluster with a leader and a client that has some results."""
    simulation = formed(**changes)
    (client,) = simulation.clients
    client.start()
    answered(simulation, client, 5)
    return simulation


def busy_follower(**changes):
    """Like :func:`busy`. Also returns a follower."""
    simulation = busy(**changes)
    return simulation, follower(simulation)


def continue_with(cases, play):
    """Continues a simulation in several ways, each in a copy of this process. The short form plays every second one."""
    runs = [MemberRun(case, 0, {}) for case in cases[:: short_or_long(2, 1)]]
    for run, result in results(lambda run: play(run.seed) or SimResult(run.seed), runs, jobs=cores()):
        assert result.failure is None, f"case {run.seed} {result.failure}"


def start_again(simulation, server):
    """Starts a server that has lost its power, up to three times, and waits until the cluster is whole."""
    for _ in range(3):
        server.boot()
    assert server.up
    wait_for_whole(simulation)


def lose_power(simulation, server, effects, operations=None):
    """Cuts the power of a server after some effects or disk operations, and starts it again."""
    server.arm(effects, operations)
    until(simulation, lambda: not server.up, "the power goes", 2000)
    start_again(simulation, server)


def wait_for_whole(simulation):
    """Waits until the cluster is whole and the client gets more results."""
    until(simulation, lambda: is_whole(simulation), "a whole cluster", 2000)
    answered(simulation, simulation.clients[0], 5)
    for server in simulation.servers.values():
        server.loop.compare_digest()
        server.replica.node.check()
