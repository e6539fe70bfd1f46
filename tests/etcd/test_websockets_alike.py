"""Sends the same messages over websockets to a real etcd and to our server. The answers must be equal."""

import json

import aiohttp

from tests.etcd.http_client import KEY, OWN, Http, b64


def without_ids(answer):
    """Removes the header fields that differ between servers."""
    for name in OWN:
        answer["result"]["header"].pop(name, None)
    return answer


async def story(endpoint):
    """Returns the answers of a watch and of a lease that is kept alive."""
    http, heard = Http(endpoint), []
    async with aiohttp.ClientSession() as session:
        for prefix in ("v3", "v3beta"):
            async with session.ws_connect(f"ws://{endpoint}/{prefix}/watch") as socket:
                await socket.send_json({"create_request": {"key": KEY, "prev_kv": True}})
                heard.append(await socket.receive_json())
                http.call("kv/put", {"key": KEY, "value": b64("v" * 100_000)})
                heard.append(await socket.receive_json())
                await socket.send_bytes(json.dumps({"progress_request": {}}).encode())
                heard.append(await socket.receive_json())
                for line in ('{"cancel_request":', "{}}"):
                    await socket.send_str(line)
                heard.append(await socket.receive_json())
        http.call("lease/grant", {"TTL": "600", "ID": "77"})
        async with session.ws_connect(f"ws://{endpoint}/v3/lease/keepalive") as socket:
            for lease in ("77", "78", "77"):
                await socket.send_json({"ID": lease})
                heard.append(await socket.receive_json())
    return list(map(without_ids, heard))


async def test_watches_and_leases(real_etcd, cluster):
    assert await story(cluster[cluster.wait_for_leader()].endpoint) == await story(real_etcd.endpoints[0])


async def watch_as_root(endpoint):
    """Enables access control. Returns the subprotocol and whether a watch is refused, for each place of the token."""
    http, login, found = Http(endpoint), {"name": "root", "password": "pw"}, []
    http.call("auth/user/add", login)
    http.call("auth/role/add", {"name": "root"})
    http.call("auth/user/grant", {"user": "root", "role": "root"})
    assert http.call("auth/enable", {})[0] == 200
    token = http.call("auth/authenticate", login)[1]["token"]
    async with aiohttp.ClientSession() as session:
        for more in ({}, {"protocols": ["Bearer", token]}, {"headers": {"Cookie": f"token={token}"}}):
            async with session.ws_connect(f"ws://{endpoint}/v3/watch", **more) as socket:
                await socket.send_json({"create_request": {"key": KEY}})
                found.append((socket.protocol, "canceled" in (await socket.receive_json())["result"]))
    return found


async def test_a_token_is_accepted_as_a_subprotocol_or_a_cookie(real_etcd, cluster):
    """etcd passes such tokens on with the word Bearer. Some versions, such as 3.5.30, then refuse them."""
    ours, theirs = await watch_as_root(cluster["n1"].endpoint), await watch_as_root(real_etcd.endpoints[0])

    # (subprotocol, refused) without a token, with a token as a subprotocol, and with a cookie.
    assert ours == [(None, True), ("Bearer", False), (None, False)]
    assert theirs in (ours, [(subprotocol, True) for subprotocol, _ in ours])
