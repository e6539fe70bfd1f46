"""A program chooses whether a namespace shares objects, or has its own."""

import pytest

from paxos_rsm import InvalidArgument, Op, UnreadableResult
from paxos_rsm.objects import Folder, command
from paxos_rsm.server.bootstrap.machine_loading import load_store
from tests.stage import simulated, staged, until
from tests.unit.objects.samples import Cart

pytestmark = simulated


@pytest.fixture
async def client(simulated_loop):
    """A client of a simulated server with a folder "carts/" and a single object "staging-cart"."""
    machine = load_store({"carts/": Cart, "staging-cart": Cart})
    async with staged(machine) as stage, stage.client() as client:
        await until(lambda: all(each.exists for each in machine.objects.values()))
        yield client


async def test_an_object_in_a_namespace_needs_a_choice(client):
    for view in (client.namespace("a/"), client.namespace("a/").namespace("inner/")):
        with pytest.raises(InvalidArgument, match="objects=True"):
            view.object(Cart, "carts/1")


async def test_with_objects_false_namespaces_share_their_objects(client):
    a, b = (client.namespace(prefix, objects=False) for prefix in ("a/", "b/"))
    for count, view in enumerate((a, b, a.namespace("inner/"), client), 1):
        assert await view.object(Cart, "carts/1").add("bolt") == count


async def test_with_objects_true_a_namespace_prefixes_object_names(client):
    a, b = (client.namespace(prefix, objects=True) for prefix in ("a/", "b/"))

    # Each namespace has its own cart "1", also in watches and transactions.
    async with a.object(Cart, "carts/1").watch(Cart.added) as added:
        for view in (b, a.namespace("inner/"), client):
            assert await view.object(Cart, "carts/1").add("nut") == 1
        await a.txn([], [Op.call(a.object(Cart, "carts/1"), Cart.add, "bolt")])
        assert await added.next() == "bolt"
    assert await a.namespace("inner/", objects=False).object(Cart, "carts/1").has("bolt")

    # A folder lists the names of its namespace, without the prefix.
    everything, folder = client.object(Folder, "carts/"), a.object(Folder, "carts/")
    assert await everything.names() == ["1", "a/1", "a/inner/1", "b/1"]
    assert await folder.names() == ["1", "inner/1"]
    assert await folder.names(after="1") == ["inner/1"]

    # Both carts are deleted: that of "a/" directly, and that of "b/" when its lease ends.
    async with b.object(Cart, "carts/1").lease(Cart.reserve):
        assert await folder.delete("1")
    assert await everything.names() == ["1", "a/inner/1"]

    # Outside a folder, the prefix goes before the whole name.
    await client.namespace("staging-", objects=True).object(Cart, "cart").add("gear")
    assert await client.object(Cart, "staging-cart").has("gear")


async def test_a_binary_prefix_and_an_unnamed_object_are_refused(client):
    with pytest.raises(InvalidArgument, match="text"):
        client.namespace(b"\xff", objects=True)
    with pytest.raises(InvalidArgument, match="name"):
        client.namespace("a/", objects=True).object(Cart)


async def test_a_transaction_reports_an_unreadable_result_only_if_it_was_executed(client):
    """The client expects a str from ``add``, but the server returns an int."""

    class Earlier(Cart):
        @command
        def add(self, item: str) -> str: ...

    cart = client.object(Earlier, "carts/1")
    add = Op.call(cart, Earlier.add, "bolt")
    with pytest.raises(InvalidArgument, match="not all servers"):
        await client.txn([], [add, Op.call(client.object(Folder, "carts/1"), Folder.delete, "1")])
    assert not await cart.has("bolt")
    with pytest.raises(UnreadableResult):
        await client.txn([], [add])
    assert await cart.has("bolt")
