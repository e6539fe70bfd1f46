"""Servers and clients with certificates in a simulated world."""

from asyncio import Protocol

import pytest

from paxos_rsm import InvalidArgument, Tls
from paxos_rsm.testing.world.not_simulated import NotSimulated
from paxos_rsm.testing.world.servers import CLIENT_PORT
from tests.unit.testing.world.worlds import play


async def refusal(cluster, tls):
    """Returns why a new client cannot use the cluster."""
    async with cluster.client(tls=tls) as kv:
        with pytest.raises(InvalidArgument) as refused:
            await kv.get("key")
    return str(refused.value)


def test_client_and_server_verify_each_others_certificates():
    async def program(world):
        cluster = await world.cluster(1, tls=True)
        host = cluster["n1"].machine.address
        ann = world.certificate("ann", days=0.001)  # valid for 86 s
        async with cluster.client(tls=ann) as kv:
            await kv.put("key", "value")
            forged = world.certificate("ann", authority="another", file="forged.crt")
            assert "does not trust the CA of our certificate" in await refusal(cluster, forged)
            assert "only clients with a certificate" in await refusal(cluster, Tls("ca.crt"))
            await world.sleep(100)
            assert "our certificate has expired" in await refusal(cluster, ann)
            assert (await kv.get("key")).value == b"value", "an open connection outlives the certificate"

        # The client refuses a server certificate for another host.
        world.certificate("n1", ["another.example"])
        assert f"not valid for {host}" in await refusal(cluster, world.certificate("ann"))
        world.certificate("n1", [host])
        async with cluster.client() as kv:
            assert (await kv.get("key")).value == b"value"

        # Real TLS is not simulated.
        with pytest.raises(NotSimulated, match=r"use world\.certificate"):
            await world.loop.create_connection(Protocol, "n1", CLIENT_PORT, ssl=True)
        with pytest.raises(NotSimulated, match=r"use world\.certificate"):
            cluster.client(tls=Tls("ca.crt", "mine.crt", "mine.key"))

    play(program)
