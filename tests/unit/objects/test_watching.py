"""A watcher gets each event once, whichever servers answer, and learns what it has missed."""

import asyncio

import pytest

from paxos_rsm import Client, DeadlineExceeded, EventsLost, InvalidArgument
from paxos_rsm.machines.base import Position
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.remote import AsyncObject
from paxos_rsm.testing import InProcessCluster
from tests.unit.objects.auction import Auction, Bid

AT = Position(1, 0)


class Servers:
    """Two servers that answer in turn. The second one may be some commands behind."""

    def __init__(self, behind=0):
        self._behind = behind
        self._machines = ObjectMachine(Auction()), ObjectMachine(Auction())
        self._late = []
        self._asked = 0
        self.waits = []

    async def submit(self, command, **_):
        self._late.append(command)
        while len(self._late) > self._behind:
            self._machines[1].apply(self._late.pop(0), AT)
        return self._machines[0].apply(command, AT)

    async def query(self, request, *, wait_s=0, **_):
        await asyncio.sleep(0)
        self._asked += wait_s > 0
        self.waits.append(wait_s)
        return self._machines[self._asked % 2 if wait_s else 0].query(request)


async def test_a_watch_that_may_have_missed_events_refuses_to_start_implicitly():
    auction = AsyncObject(Servers(), Auction)
    late, positioned = auction.watch(Auction.bids), auction.watch(Auction.bids, after=0)
    with pytest.raises(DeadlineExceeded):
        await auction.watch(Auction.bids).next(timeout_s=0)  # an immediate read may start it
    await auction.bid("anna", 1)
    await auction.watch(Auction.bids).start()  # lets the event loop turn, as a real call does
    with pytest.raises(InvalidArgument, match="async with"):
        await late.next(timeout_s=0)
    assert (await positioned.next()).amount == 1


async def test_each_event_comes_once_also_from_a_server_that_is_behind():
    auction = AsyncObject(Servers(behind=1), Auction)
    await auction.bid("anna", 1)
    async with auction.watch(Auction.bids) as bids:
        assert bids.position == 1
        for amount in (2, 3, 4):
            await auction.bid("anna", amount)
        with pytest.raises(DeadlineExceeded, match="no event within 0 s"):
            await bids.next(timeout_s=0)
        both = await asyncio.gather(bids.next(), bids.next())
        assert [bid.amount for bid in both] == [2, 3]
        assert bids.position == 3
        assert await anext(auction.watch(Auction.bids, after=bids.position)) == Bid("anna", 4)


async def test_a_watcher_that_fell_behind_learns_where_to_go_on():
    """The auction keeps only the last 3 of the 6 events."""
    auction = AsyncObject(Servers(), Auction)
    for amount in range(1, 7):
        await auction.bid("anna", amount)
    with pytest.raises(EventsLost, match="no longer keep the events 2 to 3") as lost:
        await auction.watch(Auction.bids, after=1).next()
    assert (await auction.watch(Auction.bids, after=lost.value.position).next()).amount == 4
    with pytest.raises(EventsLost, match="no event 7") as lost:
        await auction.watch(Auction.bids, after=7).next()
    assert lost.value.position == 6


async def test_a_watch_passes_its_timeout_on_to_the_server():
    servers = Servers()
    with pytest.raises(DeadlineExceeded):
        await AsyncObject(servers, Auction).watch(Auction.bids).next(timeout_s=0.01)
    assert set(servers.waits) == {0, 0.01}


async def test_a_blocking_client_iterates_over_events():
    def next_bids(endpoints):
        with Client(endpoints) as client:
            auction = client.object(Auction)
            bids = auction.watch(Auction.bids)
            auction.call(Auction.bid, "anna", 1)  # the watch has started without a block
            with bids:
                auction.call(Auction.bid, "anna", 2)
                return next(bids), next(iter(bids))

    async with InProcessCluster(1, machine=Auction) as cluster:
        both = await asyncio.to_thread(next_bids, cluster.endpoints)
    assert both == (Bid("anna", 1), Bid("anna", 2))


def test_a_wrong_watch_fails_at_once():
    auction = AsyncObject(Servers(), Auction)
    with pytest.raises(InvalidArgument, match="Auction has no events 'highest'"):
        auction.watch("highest")
    with pytest.raises(InvalidArgument, match=r"Auction.bids: Expected `int`, got `str` - at `after`"):
        auction.watch(Auction.bids, after="3")
    with pytest.raises(InvalidArgument, match=r"Auction.bids: Expected `int` >= 0 - at `after`"):
        auction.watch(Auction.bids, after=-1)
