"""Runs examples/exactly_once.mjs as its comment says, while results are lost or repeated."""

import asyncio
import os
import re
import shutil
import subprocess
from contextlib import AsyncExitStack, closing, suppress
from functools import partial

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.late_copies import relay_with_late_copies
from tests.integration.waiting import eventually
from tests.interop.processes import run
from tests.interop.programs import ROOT, Unavailable, command

pytestmark = pytest.mark.manual

EXAMPLE = ROOT / "examples/exactly_once.mjs"
INSTALL, START = re.findall(r"^//     (.+)$", EXAMPLE.read_text(encoding="utf-8"), re.MULTILINE)
PORTS = "2379", "2381", "2383"
KEY = b"order/1"


class LossyRelay:
    """Relays connections to the servers. Drops the responses on those that have carried ``KEY``, until healed."""

    def __init__(self):
        self.is_healed = False
        self.sent = []
        """What the program has sent on each connection."""

    async def relay(self, endpoint, from_client, to_client):
        sent = bytearray()
        self.sent.append(sent)

        async def requests():
            with closing(to_server), suppress(OSError):
                while data := await from_client.read(65536):
                    sent.extend(data)
                    to_server.write(data)

        async def responses():
            with closing(to_client), suppress(OSError):
                while data := await from_server.read(65536):
                    if self.is_healed or KEY not in sent:
                        to_client.write(data)

        with closing(to_client), suppress(OSError):
            from_server, to_server = await asyncio.open_connection(*endpoint.split(":"))
            await asyncio.gather(requests(), responses())


@pytest.fixture
def project(tmp_path):
    """A reader's project, with the protos, the packages and the program."""
    command("node")
    command("npm")
    if not os.environ.get("INTEROP_INSTALL"):
        raise Unavailable("installs packages from npm: make test-interop does that")
    shutil.copytree(ROOT / "protos", tmp_path / "protos")
    (tmp_path / "package.json").write_text("{}")
    subprocess.run(["bash", "-ec", INSTALL], cwd=tmp_path, check=True)
    (tmp_path / "examples").mkdir()
    shutil.copy(EXAMPLE, tmp_path / "examples")
    return tmp_path


@pytest.fixture
def cluster():
    """Three servers."""
    with LocalCluster(3) as servers:
        yield servers


@pytest.mark.asyncio
async def test_a_put_is_retried_after_the_leader_is_killed_and_runs_once(project, cluster):
    client, relay = cluster.client(timeout_s=60), LossyRelay()
    leader = cluster.wait_for_leader()

    def kill_leader_after_the_put():
        eventually(lambda: client.get(KEY), "first put")
        cluster[cluster.wait_for_leader()].kill()
        relay.is_healed = True

    # The program reaches each server through the relay, and the leader first.
    async with AsyncExitStack() as stack:
        addresses = {}
        for port, server in zip(PORTS, sorted(cluster, key=lambda each: each.name != leader), strict=True):
            listener = await asyncio.start_server(partial(relay.relay, server.endpoint), "127.0.0.1", 0)
            await stack.enter_async_context(listener)
            addresses[f"127.0.0.1:{port}"] = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        line = " ".join(addresses.get(word, word) for word in START.split())
        ended, _ = await asyncio.gather(
            run("bash", "-ec", f"cd {project}; exec {line}"), asyncio.to_thread(kill_leader_after_the_put)
        )

    assert ended.code == 0, ended.output
    assert sum(KEY in sent for sent in relay.sent) >= 2, "the put was sent on only one connection"

    # Version 1 means that each key was written once.
    first, second = client.get(KEY), client.get("order/2")
    assert (first.version, second.version) == (1, 1)
    printed = [each for each in ended.output.splitlines() if not each.startswith("retrying:")]
    assert printed == ["hello", f"order/1 {first.create_revision}", f"order/2 {second.create_revision}"]


def test_a_put_does_not_get_the_repeated_result_of_an_earlier_one(project, cluster):
    cluster.wait_for_leader()
    with relay_with_late_copies(cluster.endpoints[0]) as relay:
        printed = subprocess.check_output(
            ["node", "examples/exactly_once.mjs", relay], cwd=project, text=True
        )
    assert printed.splitlines() == ["hello", "order/1 3", "order/2 4"]
