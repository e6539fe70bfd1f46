"""``delete(a, b)`` deletes a range, and says so once."""

import inspect

import pytest

from paxos_rsm import Op
from paxos_rsm.client.kv import range_warning
from tests.stage import simulated

pytestmark = simulated


@pytest.mark.parametrize("in_txn", [False, True])
async def test_only_the_first_positional_end_is_logged(kv, caplog, in_txn):
    def in_transaction(*args, **named):
        return kv.txn([], [Op.delete(*args, **named)])

    assert inspect.iscoroutinefunction(kv.delete)  # mocks depend on it
    delete = in_transaction if in_txn else kv.delete
    range_warning._warn_once.cache_clear()
    await delete("a", end="c")
    await delete("a", None)
    assert "end=" not in caplog.text
    for _ in range(2):
        await kv.put("b", "")
        await delete("a", "c")
        assert not await kv.get("b")
        assert caplog.text.count("end=") == 1
