"""The log of objects that release 0.2.0 wrote replays to the same state and the same results."""

import asyncio
import json

import pytest

from paxos_rsm import Client, Server, ServerConfig
from tests.compatibility.object_log.classes import Cart
from tests.compatibility.object_log.record import FOLDER, OBJECTS, state
from tests.compatibility.object_log.record_three import ARCHIVE, CARTS, NAMES
from tests.compatibility.record import unpack
from tests.integration.clients import DEADLINE_S, client_at
from tests.integration.raw import RawSession
from tests.integration.upgrades.older_clusters import redirected
from tests.integration.waiting import eventually, same_state


def check(endpoint, expected):
    """Sends the recorded calls again in their sessions. Their results and the state must be the recorded ones."""
    with Client(endpoint, timeout_s=DEADLINE_S) as client:
        for recorded in expected["sessions"]:
            calls, answers = ([*map(bytes.fromhex, each)] for each in zip(*recorded["calls"], strict=True))
            with RawSession(endpoint) as session:
                session.open(recorded["session"])
                session.submit(*calls)  # repetitions, so the answers are those of the replay
                for call, found, answer in zip(calls, session.results(len(calls)), answers, strict=True):
                    assert found == answer, f"{call} was answered {answer}, and now {found}"
        assert state(client) == expected["state"]


@pytest.mark.parametrize("start", ["log", "snapshot"])
def test_the_log_of_a_killed_server_gives_the_recorded_results_and_state(start, tmp_path, new_cluster):
    with (FOLDER / "data.tar.xz").open("rb") as archive:
        unpack(archive, tmp_path)
    expected = json.loads((tmp_path / start / "expected.json").read_text())
    ports = new_cluster(1)["n1"]
    config = ServerConfig(
        name="n1",
        data_dir=str(tmp_path / start / "n1"),
        listen_client_urls=(f"http://{ports.endpoint}",),
        listen_peer_urls=(ports.peer_url,),
        initial_cluster=expected["members"],
        objects=OBJECTS,
    )

    async def replay():
        async with Server(config):  # in this process, so that it has the bugs that `make mutants` plants
            await asyncio.to_thread(check, ports.endpoint, expected)

    asyncio.run(replay())


@pytest.mark.parametrize("down", ["n1", "n3"])
def test_objects_accept_commands_while_a_member_is_down_and_it_catches_up(down, tmp_path, new_cluster):
    """Each cart has 11 bolts. The directory of n3 has only the first one."""
    with ARCHIVE.open("rb") as archive:
        unpack(archive, tmp_path)
    cluster = redirected(new_cluster(3, directory=tmp_path, objects=CARTS))
    running = [server for server in cluster if server.name != down]
    for server in running:
        server.start()
    with client_at(*(server.endpoint for server in running)) as client:
        assert [client.object(Cart, name).put("bolt", 100) for name in NAMES] == [111, 111]

    cluster[down].start()
    eventually(lambda: same_state(cluster), "equal states")
    with client_at(cluster[down].endpoint) as client:
        for name in NAMES:
            assert client.object(Cart, name).state() == repr(({"bolt": 111}, []))
    assert not any("level=error" in log for log in cluster.logs().values())
