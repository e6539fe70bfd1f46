"""Parsing of endpoints, and the ring that chooses the next server and the back-off."""

import asyncio
import json
import random
import socket
import ssl
from copy import deepcopy

import pytest

from paxos_rsm.client.transport import endpoints
from paxos_rsm.client.transport.connections import open_channel
from paxos_rsm.client.transport.endpoints import (
    Endpoint,
    EndpointRing,
    advertised,
    endpoints_of_members,
    parse_endpoints,
)
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.tls.tls import Tls


def test_endpoints_are_split_normalized_and_deduplicated():
    for raw, parsed in (
        ("127.0.0.1:2379", ["127.0.0.1:2379"]),
        ("a:1,b:2", ["a:1", "b:2"]),
        ("localhost,https://[::1]", ["localhost:2379", "https://[::1]:2379"]),
        (" a:1 , http://b.example:2 ,", ["a:1", "b.example:2"]),
        (["a:1", "b:2,c:3"], ["a:1", "b:2", "c:3"]),
        ("'a:1,b:2'\r\n", ["a:1", "b:2"]),
        (['"a:1"', ' "b:2","c:3" '], ["a:1", "b:2", "c:3"]),
        (["a:1", "http://a:1", "A:1"], ["a:1"]),
        ("HTTPS://a:1,a:1,http://b:1", ["https://a:1", "a:1", "b:1"]),
    ):
        assert parse_endpoints(raw) == parsed


def test_an_invalid_endpoint_is_refused_and_named_in_the_error(subtests):
    for garbage, named in (
        ("", ""),
        (",", ""),
        ([], ""),
        ("localhost:", "'localhost:'"),
        ("a:1,b:1/path", "'b:1/path'"),
        ([b"a:1"], ""),
        ([None], ""),
    ):
        with subtests.test(garbage=garbage), pytest.raises(InvalidArgument, match=named or None):
            parse_endpoints(garbage)


def test_the_scheme_decides_which_endpoints_use_tls():
    """As in etcd's clients, the scheme decides; without one, whether there are settings for TLS."""
    context = ssl.create_default_context()
    found = parse_endpoints("a:1,http://b:1,https://[::1]:1", context)
    assert found == ["https://a:1", "b:1", "https://[::1]:1"]
    assert [each.tls for each in found] == [context, None, context]
    assert parse_endpoints(found) == found, "parsed endpoints are accepted, too"
    assert json.loads(json.dumps(deepcopy(found))) == found

    channels = list(map(open_channel, found))
    assert [each.target for each in channels] == ["a:1", "b:1", "[::1]:1"]
    assert [each._connection.channel.options.tls for each in channels] == [context, None, context]

    (system,) = parse_endpoints("https://a:1")
    assert system.tls.verify_mode == ssl.CERT_REQUIRED


async def test_each_failure_leads_to_the_next_address_of_a_name(monkeypatch):
    """One name may have the addresses of several servers, for example that of a headless service in Kubernetes."""
    loop, tried = asyncio.get_running_loop(), []

    async def resolve(host, port, **_):
        addresses = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (each, port)) for each in addresses]

    async def refuse(_, address):
        tried.append(address[0])
        raise ConnectionRefusedError

    monkeypatch.setattr(loop, "getaddrinfo", resolve)
    monkeypatch.setattr(loop, "sock_connect", refuse)
    ring = EndpointRing(parse_endpoints("paxos:2379"))
    assert ring.has_others
    assert not any(EndpointRing([each]).has_others for each in ("127.0.0.1:1", "[::1]:1"))
    for first in ("127.0.0.1", "127.0.0.2", "127.0.0.3", "127.0.0.1"):
        tried.clear()
        with pytest.raises(RpcError, match="cannot connect to paxos:2379"):
            await open_channel(ring.current).connect()
        assert tried[0] == first
        ring.failed()


def test_invalid_tls_settings_are_refused(tmp_path, subtests):
    for tls in ("ca.crt", True, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)):
        with subtests.test(tls=tls), pytest.raises(InvalidArgument, match="tls is a"):
            parse_endpoints("a:1", tls)
    with pytest.raises(InvalidArgument, match=r"no\.crt: No such file"):
        parse_endpoints("a:1", Tls(ca_file=tmp_path / "no.crt"))


def test_advertised_unix_sockets_are_used_only_by_clients_configured_with_one():
    tls = ssl.create_default_context()
    urls = ["unix:/a", "unixs:/b"]
    assert advertised(urls, parse_endpoints("http://x:1,https://x:1", tls)) == []
    assert advertised(urls, parse_endpoints("http://x:1,unix:/x", tls)) == ["unix:///a", "unixs:///b"]


def test_a_socket_path_that_several_members_advertise_is_ignored():
    """Otherwise `endpoint health --cluster` asks the local server three times."""
    urls = {1: ["unix:/run/s", "http://a:1"], 2: ["unix:/run/s"], 3: ["unix:/run/c", "http://c:1"]}
    found = endpoints_of_members(urls, parse_endpoints("unix:/run/s"))
    assert found == {1: ["a:1"], 2: [], 3: ["c:1", "unix:///run/c"]}


def test_advertised_urls_are_used_only_with_a_scheme_that_the_client_has():
    urls = ["http://a:1", "https://b:1", "unix:/x"]
    tls = ssl.create_default_context()
    assert advertised(urls, ["x:1"]) == ["a:1"]
    assert advertised(urls, parse_endpoints("x:1", tls)) == ["https://b:1"], "http:// is not used"
    both = advertised(urls, parse_endpoints("http://x:1,https://x:1", tls))
    assert both == ["a:1", "https://b:1"]
    assert both[1].tls is tls


def ring(count, seed=0):
    """Returns a ring of the endpoints h0:1, h1:1, ... in a seeded random order."""
    return EndpointRing([f"h{n}:1" for n in range(count)], random.Random(seed))


def test_clients_start_at_different_servers_and_fail_over_in_different_orders():
    orders = set()
    for seed in range(200):
        one = ring(3, seed)
        order = []
        for _ in range(3):
            order.append(one.current)
            one.failed()
        assert sorted(order) == ["h0:1", "h1:1", "h2:1"]
        orders.add(tuple(order))
    assert len(orders) == 6  # all permutations of three servers


def test_back_off_is_short_in_the_first_round_and_then_doubles_up_to_a_limit():
    """``failed`` returns the seconds to pause. A round is one attempt at each of the three servers."""
    one = ring(3)
    pauses = [one.failed() for _ in range(60)]
    assert all(0 <= pause <= 0.02 for pause in pauses[:3])
    assert all(0.025 <= pause <= 0.05 for pause in pauses[3:6])
    assert all(0.05 <= pause <= 0.1 for pause in pauses[6:9])
    assert all(0.5 <= pause <= 1.0 for pause in pauses[-30:])
    assert len(set(pauses)) == len(pauses), "each pause has a random length"
    assert one.failures == 60
    one.succeeded()
    assert one.failures == 0
    assert one.failed() <= 0.02


def test_refusals_are_reported_only_when_all_servers_have_refused():
    """``refused`` records a refusal of the current server, and ``failed`` moves on to the next."""
    one = ring(3)
    assert one.refused("no") is None
    assert one.refused("still no") is None, "the same server has refused twice"
    one.failed()
    assert one.refused("nor here") is None
    one.failed()
    message = one.refused("nowhere")
    assert all(word in message for word in ("still no", "nor here", "nowhere", "h0:1", "h1:1", "h2:1"))
    assert one.refused("again") is None, "the earlier refusals are forgotten"

    two = ring(2)
    assert two.refused("no") is None
    two.failed()
    two.succeeded()
    assert two.refused("no") is None, "a server has worked since the first refusal"


def test_a_home_that_runs_but_does_not_work_is_not_tried_again_at_once(monkeypatch):
    """The home is the client's preferred server. ``go_home`` returns whether the ring went back to it."""
    states = [False]
    home = Endpoint(
        "home:1", is_starting=lambda: states[-1], others=lambda: ["http://other:1", "http://home:1"]
    )
    one = EndpointRing([home])
    assert one.has_others
    one.failed()
    assert one.current == "other:1"
    assert not one.go_home()

    # It is tried again after the pause.
    monkeypatch.setattr(endpoints, "HOME_PAUSE_S", 0)
    one.failed()
    one.failed()
    assert one.go_home(), "the pause is over"

    # It is also tried again after a restart.
    monkeypatch.undo()
    one.failed()
    states.append(True)
    assert not one.go_home()
    states.append(False)
    assert one.go_home(), "it was started again"

    # failed() returns the seconds to pause before the next attempt.
    assert one.failed() > 0
    assert one.failed() == 0, "the home is next"
    assert one.current == "home:1"
    alone = EndpointRing([Endpoint("home:1", others=list)])
    assert alone.failed() > 0


def test_replacing_the_endpoints_keeps_the_current_one_if_it_remains():
    one = ring(3)
    one.failed()
    current = one.current
    assert one.refused("no") is None
    one.replace(["x:1", current, "y:1"])
    assert one.current == current
    assert len(one) == 3
    assert one.refused("no") is None, "not all of the new servers have refused"

    one.replace(["x:1", "y:1"])
    assert one.current in ("x:1", "y:1")
    before = one.current
    one.replace(["y:1", "x:1"])
    assert one.current == before, "only the order has changed"
