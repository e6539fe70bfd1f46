"""``paxos-rsm log`` shows that spawned servers agree on their log across a failover."""

import asyncio
import itertools
import json

from paxos_rsm import AsyncClient
from paxos_rsm.cli.output import ballot_text
from tests.integration.command_line import printed
from tests.integration.waiting import eventually

WRITES = 200


async def write_across_a_kill(cluster, leader):
    """Kills the leader while other writes are in flight."""

    async def write():
        while (number := next(numbers)) < WRITES:
            await client.put(f"key/{number}", "value")
            if number == WRITES // 2:
                cluster[leader].kill()

    numbers = itertools.count()
    async with AsyncClient(cluster.endpoints, timeout_s=60) as client:
        await asyncio.gather(*(write() for _ in range(8)))


def log_of(cluster, server, last_slot):
    eventually(lambda: server.status().decided_slot >= last_slot, f"slot {last_slot}")
    line = (
        f"log --all --from 1 --limit {last_slot} -w json --command-timeout 1m --endpoints {server.endpoint}"
    )
    return [json.loads(each) for each in printed(cluster, *line.split()).splitlines()]


def test_all_servers_show_the_same_entries_and_the_new_ballot(new_cluster):
    cluster = new_cluster()
    cluster.start()
    old = cluster.wait_for_leader()
    old_ballot = cluster[old].status().ballot
    asyncio.run(write_across_a_kill(cluster, old))
    cluster.start()
    client = cluster.client(timeout_s=60)

    def logs_with_a_vote_of_all():
        """A server that is still catching up learns an entry without voting for it."""
        client.put("last", "value")
        status = cluster[cluster.wait_for_leader()].status()
        assert status.ballot.round > old_ballot.round
        logs = {server.name: log_of(cluster, server, status.decided_slot) for server in cluster}
        return all(log[-1]["ballot"] == ballot_text(status.ballot) for log in logs.values()) and logs

    logs = cluster.wait_until(logs_with_a_vote_of_all, "vote of all servers in the new ballot")
    ballots = {name: [entry.pop("ballot") for entry in log] for name, log in logs.items()}
    assert logs["n1"] == logs["n2"] == logs["n3"]
    assert [entry["slot"] for entry in logs[old]] == list(range(1, len(logs[old]) + 1))
    keys = {command["key_text"] for entry in logs[old] for command in entry["commands"]}
    assert keys >= {f"key/{number}" for number in range(WRITES)}
    assert ballots.pop(old)[0] is None, "it was decided before the restart"
    assert len(set().union(*ballots.values()) - {None}) > 1
