"""Writes to the key-value store never reach a raw state machine, from the command line or from the library."""

import asyncio

import pytest

from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm import InvalidArgument, Op
from tests.unit.cli.helpers import refused, run


@pytest.fixture
def raw(start):
    return start(1, make_machine=Counter)[0]


def received(server):
    return [command for frame in server.tap.frames for command in frame.commands]


def test_the_command_line_refuses_them(raw):
    for line in (
        "put k v",
        "del k",
        "lease grant 5",
        "lease revoke 1",
        "compaction 1",
        "lock l",
        "elect e me",
        "object delete shop",
    ):
        assert "another state machine" in refused(*line.split(), code=1), line
    assert "another state machine" in refused("txn", stdin="\nput k v\n\n\n", code=1)
    assert run("submit", "5").stdout == "5\n"
    assert received(raw) == [b"5"]


def test_the_library_refuses_them_and_keeps_the_session(raw):
    async def enter(block):
        async with block:
            pass

    async def main():
        async with raw.client() as client:
            for _ in ("while the session opens", "when it is open"):
                *errors, total = await asyncio.gather(
                    client.put("k", "v"),
                    client.namespace("n/").delete("k"),
                    client.txn().then(Op.put("k", "v")).commit(),
                    client.object(Inventory, "shop").call(Inventory.add, "bolt", 1),
                    *map(enter, (client.lease(5), client.lock("l"), client.semaphore("s", 2))),
                    client.submit(b"5"),
                    return_exceptions=True,
                )
                for error in errors:
                    assert isinstance(error, InvalidArgument), errors
                    assert "no key-value store" in str(error)
                assert total == await client.query(b"")

    asyncio.run(main())
    assert received(raw) == [b"5", b"5"]


def test_operations_on_the_unnamed_object_are_refused(raw, tmp_path):
    (tmp_path / "state").write_text("{}")
    assert "no such object" in refused("object", "delete", "", code=1)
    assert "no such object" in refused("object", "load", "", str(tmp_path / "state"), code=1)
    assert not received(raw)
