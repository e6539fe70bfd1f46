"""Operations that leave no live data. Each call gets a new number, so that no name is used twice."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import closing
from typing import NamedTuple

from paxos_rsm import InvalidArgument
from tests import calls
from tests.campaigns.ageing.desk import MONTH_S, Desk


class Operation(NamedTuple):
    run: Callable
    cost: int = 1
    """It runs once for every so many repetitions of a cheap operation."""
    at_once: int = 16


async def locks(site, number):
    kv = site.client
    async with kv.lock(f"lock/{number}"), kv.semaphore(f"permits/{number}", 2):
        pass


async def leases(site, number):
    kv = site.client
    async with kv.lease(MONTH_S) as lease:
        await kv.put(f"leased/{number}", "", lease=lease)
        await asyncio.sleep(0.03)  # servers only notice a lease that lives at a tick
        await kv.keep_alive_once(lease)
    await kv.grant(2)  # expires


async def sessions(site, number):
    async with site.new_client(number) as kv:
        await kv.delete(f"missing/{number}")


async def watches(site, number):
    kv, key = site.client, f"watched/{number}"
    async with kv.watch(key) as one, await kv.view(key) as _:
        await kv.put(key, "")
        await anext(aiter(one))
    await kv.delete(key)


async def logins(site, number):
    """Limits the rate, because the table of tokens keeps the capacity for the logins of one TTL."""
    await asyncio.gather(site.log_in(number), asyncio.sleep(0.04))


async def users(site, number):
    name = f"user{number}"
    await site.administer(
        f"Auth/UserAdd name: '{name}' password: 'secret'",
        f"Auth/RoleAdd name: '{name}'",
        f"Auth/UserGrantRole user: '{name}' role: '{name}'",
    )
    await site.log_in(number, name)
    await site.administer(f"Auth/UserDelete name: '{name}'", f"Auth/RoleDelete role: '{name}'")


async def connections(site, number):
    """One connection is silent, one uses HTTP/1.1, and one is dropped with an open watch."""
    server = site.server(number)
    for request in (b"", b"GET /missing/%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % number):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.client_port)
        if request:
            writer.write(request)
            await reader.readline()
        writer.close()
        await writer.wait_closed()
    async with site.channel(number) as channel:
        line = f"Watch/Watch create_request {{key: 'dropped/{number}'}}"
        watch = await calls.stream(channel, line, token=await site.log_in(number))
        await watch.receive()


async def members(site, _):
    """One member is removed before it starts. Another one joins and votes first."""
    kv, cluster = site.client, site.cluster
    with closing(socket.create_server(("127.0.0.1", 0))) as silent:
        added = await when_accepted(kv.member_add, f"http://127.0.0.1:{silent.getsockname()[1]}")
        await when_accepted(kv.member_remove, added.id)
    server = cluster.add()
    added = await when_accepted(kv.member_add, server.peer_url)
    server.start()
    while any(each.learner for each in await kv.members()):
        server.raise_if_ended()
        await asyncio.sleep(0.05)
    await when_accepted(kv.member_remove, added.id)
    cluster.remove(server.name)
    for port in (server.client_port, server.peer_port):  # their reservations would count as the client's
        cluster._ports._held.pop(port).close()


async def when_accepted(change, argument):
    """The cluster refuses a change of members while it has not heard from enough of them."""
    for _ in range(300):
        try:
            return await change(argument)
        except InvalidArgument:
            await asyncio.sleep(0.1)
    return await change(argument)


async def leaders(site, number):
    await site.client.move_leader(site.server(number).name)
    await site.client.delete("missing")


async def timers(site, _):
    desk = site.client.object(Desk, "desk")
    await desk.call(Desk.ring_after, 0.01)
    waiting = await desk.call(Desk.ring_after, MONTH_S), await desk.call(Desk.ring_next_month)
    async with desk.lease(Desk.borrow):
        await asyncio.sleep(0.03)
    for timer in waiting:
        await desk.call(Desk.stop, timer)


async def folders(site, number):
    desk = site.client.object(Desk, f"desks/{number}")
    await desk.call(Desk.ring_after, MONTH_S)
    async with desk.watch(Desk.rung) as rung:
        await desk.call(Desk.ring)
        await anext(aiter(rung))
    await desk.wait_for(Desk.has_rung)
    await desk.call(Desk.leave)


OPERATIONS = {
    each.run.__name__: each
    for each in (
        Operation(locks),
        Operation(leases),
        Operation(sessions),
        Operation(watches),
        Operation(logins),
        Operation(users, cost=2, at_once=1),  # a change of users refuses the commands in flight
        Operation(connections),
        Operation(members, cost=100, at_once=1),
        Operation(leaders, cost=10, at_once=1),
        Operation(timers),
        Operation(folders),
    )
}
