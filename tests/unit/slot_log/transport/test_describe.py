"""A joining server asks the members to describe the cluster, and finds its own member id in the answer."""

import asyncio
from dataclasses import replace
from itertools import product

import pytest

from paxos_rsm.errors import ConfigError, RefusedByCluster
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCalls
from paxos_rsm.paxos.membership import Member
from paxos_rsm.slot_log.codec.entries import configuration_to_pb
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.describe import (
    DESCRIBE_METHOD,
    Description,
    decode_description,
    describe,
    encode_description,
    join_identity,
)
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.unit.slot_log.transport.helpers import (
    CLUSTER,
    configuration_of,
    free_ports,
    hello_of,
    make_peer,
    url_of,
)

N1, N2, N3 = hello_of(1, 2381), hello_of(2, 2382), hello_of(3, 2383)


def pending(name=None):
    """Returns a configuration of N1 and N2, with N3 added but not joined yet."""
    member = replace(N3.member, incarnation=0, learner=True, name=N3.member.name if name is None else name)
    configuration = configuration_of(N1, N2)
    return replace(configuration, members=(*configuration.members, member))


# ---- who joins as whom -----------------------------------------------------------------------------------


def test_a_server_joins_as_the_member_that_waits_under_its_url():
    for url, named in product(("http://127.0.0.1:2383", "http://127.0.0.1:2383/"), ("n3", "")):
        assert join_identity(Description(CLUSTER, pending(name=named)), "n3", url) == (CLUSTER, 3)


@pytest.mark.parametrize(
    ("configuration", "name", "url", "expected_parts"),
    [
        (None, "n3", url_of(2383), ["cluster 4d is still forming", "--initial-cluster-state new"]),
        (
            configuration_of(N1, N2),
            "n3",
            url_of(2383),
            [
                "this server, 'n3' at http://127.0.0.1:2383, is not a member of cluster 4d",
                "n1=http://127.0.0.1:2381, n2=http://127.0.0.1:2382",
                "Add it first: `paxos-rsm member add n3 --peer-urls http://127.0.0.1:2383`",
            ],
        ),
        (pending(), "n4", url_of(2383), ["member 'n3' (id 3)", "named 'n4'", "--name n3"]),
        (
            configuration_of(N1, N2, N3),
            "n3",
            url_of(2383),
            ["already joined", "`paxos-rsm member replace n3`"],
        ),
        (
            pending(),
            "n3",
            url_of(9),
            ["has the same name", "`paxos-rsm member update 3 --peer-urls http://127.0.0.1:9`"],
        ),
        (configuration_of(replace(N1, member=replace(N1.member, peer_url="?"))), "n3", "!", ["not a member"]),
        (pending(name=""), "n9", url_of(9), [", (not started yet)=http://"]),
    ],
    ids=["forming", "not added", "another name", "wiped", "another address", "no addresses", "no name"],
)
def test_a_server_that_cannot_join_gets_an_error_that_says_what_to_do(
    configuration, name, url, expected_parts
):
    with pytest.raises(RefusedByCluster) as found:
        join_identity(Description(CLUSTER, configuration), name, url)
    for part in expected_parts:
        assert part in str(found.value)


# ---- asking ----------------------------------------------------------------------------------------------


async def member(configuration):
    """Starts a server that listens. Returns its URL."""
    (port,) = free_ports(1)
    peer = make_peer(hello_of(1, port), [])
    if configuration is not None:
        peer.transport.set_configuration(configuration)
    await peer.transport.start()
    return url_of(port)


async def test_a_member_describes_its_latest_configuration():
    (port,) = free_ports(1)
    peer = make_peer(hello_of(1, port), [])
    await peer.transport.start()
    for configuration in (configuration_of(N1, N2), pending()):
        peer.transport.set_configuration(configuration)
        assert await describe([url_of(port)]) == Description(CLUSTER, configuration)


async def test_others_are_asked_where_one_is_away_or_forming_or_has_yet_to_learn_of_us():
    away = url_of(free_ports(1)[0])
    urls = [away, await member(None), await member(configuration_of(N1, N2)), await member(pending())]
    found = await describe(urls, check=lambda each: join_identity(each, "n3", url_of(2383)))
    assert found.configuration == pending()


@pytest.mark.slow
async def test_a_server_that_comes_up_meanwhile_and_a_member_that_is_added_then_are_found():
    (port,) = free_ports(1)
    peer = make_peer(hello_of(1, port), [])
    peer.transport.set_configuration(configuration_of(N1, N2))
    asked = asyncio.Event()

    def check(description):
        asked.set()
        join_identity(description, "n3", url_of(2383))

    asking = asyncio.create_task(describe([url_of(port)], check=check, lag_s=30))
    await asyncio.sleep(0.1)
    await peer.transport.start()
    await asked.wait()
    peer.transport.set_configuration(pending())
    assert (await asking).configuration == pending()


@pytest.mark.slow
async def test_the_refusal_of_a_server_that_was_not_added_outranks_unreachable_members():
    urls = [await member(configuration_of(N1, N2)), url_of(free_ports(1)[0]), await member(None)]
    with pytest.raises(RefusedByCluster, match="Add it first"):
        await describe(urls, check=lambda each: join_identity(each, "n3", url_of(2383)), lag_s=0.1)


@pytest.mark.slow
async def test_a_cluster_that_does_not_form_is_not_joined():
    urls = [url_of(free_ports(1)[0]), await member(None)]
    with pytest.raises(RefusedByCluster, match="still forming after 1 s") as found:
        await describe(urls, patience_s=1)
    assert urls[1] in str(found.value)
    assert f"no answer from {urls[0]} (UNAVAILABLE" in str(found.value)


@pytest.mark.slow
async def test_describe_fails_if_no_server_answers():
    url = url_of(free_ports(1)[0])
    with pytest.raises(ConfigError, match=r"no server of the cluster has answered within 0\.1 s") as found:
        await describe([url], patience_s=0.1)
    assert f"{url} (UNAVAILABLE" in str(found.value)


@pytest.mark.slow
async def test_an_address_for_clients_is_not_one_of_a_peer():
    server = RpcServer(ServerCalls({}))
    url = url_of(server.add_port("127.0.0.1:0"))
    await server.start()
    with pytest.raises(ConfigError, match="address for clients"):
        await describe([url], patience_s=0.1)
    await server.stop(None)


async def test_describe_needs_at_least_one_valid_url():
    with pytest.raises(ConfigError, match="name all members of the cluster"):
        await describe([])
    with pytest.raises(ConfigError, match=r"no http:// or https:// in front"):
        await describe(["n1"])


@pytest.mark.slow
async def test_a_malformed_answer_is_reported():
    (port,) = free_ports(1)
    server = RpcServer(ServerCalls({DESCRIBE_METHOD: RpcMethod(lambda call: call.answer(b"\xff\xff"))}))
    server.add_port(f"127.0.0.1:{port}")
    await server.start()
    try:
        with pytest.raises(ConfigError, match="2 bytes are not a DescribeResponse"):
            await describe([url_of(port)], patience_s=0.1)
    finally:
        await server.stop(None)


# ---- on the wire -----------------------------------------------------------------------------------------


def test_round_trip():
    for configuration in (None, pending()):
        description = Description(CLUSTER, configuration)
        assert decode_description(encode_description(description)) == description


def bad_configuration(**changes):
    """Returns the message of a configuration with these fields overwritten."""
    message = configuration_to_pb(configuration_of(N1))
    for name, value in changes.items():
        setattr(message, name, value)
    return message


@pytest.mark.parametrize(
    "message",
    [
        pb.DescribeResponse(),
        pb.DescribeResponse(cluster_id=2**64 - 1),
        pb.DescribeResponse(cluster_id=CLUSTER, configuration=pb.Configuration()),
        pb.DescribeResponse(cluster_id=CLUSTER, configuration=bad_configuration(cluster_id=5)),
        pb.DescribeResponse(cluster_id=CLUSTER, configuration=bad_configuration(phase1_quorum=9)),
        pb.DescribeResponse(
            cluster_id=CLUSTER,
            configuration=configuration_to_pb(
                replace(configuration_of(N1), members=(Member(1, 0, "n1", "http://h:1"),))
            ),
        ),
    ],
)
def test_an_invalid_description_is_malformed(message):
    with pytest.raises(MalformedMessage):
        decode_description(message.SerializeToString())
