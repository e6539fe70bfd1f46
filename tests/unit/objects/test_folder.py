"""A program with an object for each customer."""

import pytest

from paxos_rsm import Compare, EventsLost, InvalidArgument, Op
from paxos_rsm.objects import Folder
from paxos_rsm.testing import InProcessCluster
from tests.unit.objects.samples import Cart


@pytest.mark.slow
async def test_customers_have_their_own_carts():
    async with (
        InProcessCluster(1, objects={"carts/": Cart}) as cluster,
        cluster.client(timeout_s=60) as client,
    ):
        anna, ben = (client.object(Cart, f"carts/{name}") for name in ("anna", "ben"))
        folder = client.object(Folder, "carts/")
        with pytest.raises(InvalidArgument, match="zero byte"):
            client.object(Cart, "carts/a\0b")
        with pytest.raises(InvalidArgument, match="a folder has no 'has'; name an object in it"):
            await client.object(Cart, "carts/").has("bolt")

        # Each cart has its own state and events.
        async with anna.watch(Cart.added) as added:
            assert [await anna.add("bolt"), await anna.add("nut"), await ben.add("nut")] == [1, 2, 1]
            assert [await added.next(), await added.next()] == ["bolt", "nut"]
            assert await folder.names() == ["anna", "ben"]

            # A transaction deletes Anna's cart, which ends its watch.
            paid = [
                Op.put("orders/1", "anna"),
                Op.call(folder, Folder.delete, "anna"),
                Op.call(ben, Cart.add, "bolt"),
            ]
            assert (await client.txn([Compare.missing("orders/1")], paid)).responses[1:] == (True, 2)
            assert await anna.has("bolt") is False
            with pytest.raises(EventsLost, match="the object was deleted after event 2") as lost:
                await added.next()

        # A watch can continue with the new cart of the same name.
        await anna.add("gear")
        assert await anna.watch(Cart.added, after=lost.value.position).next() == "gear"

        # The end of this lease deletes Ben's cart. `names` lists the names after "anna".
        async with ben.lease(Cart.reserve):
            assert await folder.names("anna") == ["ben"]
        assert await folder.names("anna") == []
