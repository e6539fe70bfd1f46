"""``status --digest`` compares the members at one slot, also while the log grows."""

import asyncio

import pytest

from paxos_rsm.cli.diagnose.digests import digest_warning
from paxos_rsm.v1.admin_pb2 import StatusResponse
from tests.support.tallies import Tally
from tests.unit.cli.helpers import run


class Silent(Tally):
    """Its results do not reveal its state, so only digests can differ."""

    def apply(self, command, at):
        super().apply(command, at)
        return b""


@pytest.mark.slow
@pytest.mark.parametrize(
    "writes", [0, pytest.param(30, marks=pytest.mark.slow), pytest.param(1000, marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("has_diverged", [False, True])
def test_it_warns_only_of_different_states(start, writes, has_diverged):
    async def write():
        for _ in range(writes):
            await first.server.submit(b"1")
            await asyncio.sleep(0.01)

    first, _, last = start(3, make_machine=Silent)
    last.machine.total += has_diverged
    writing = first.process.run(write())
    result = run("status", "--digest")
    writing.cancel()
    assert result.exit_code == 0
    assert "digests differ" in result.stderr if has_diverged else not result.stderr


@pytest.mark.parametrize(
    ("answers", "words"),
    [
        ([(5, b"a"), (5, b"a"), (6, b"b")], "could not compare"),
        ([(5, b"a"), (5, b"a")], "could not compare"),
        ([(5, b"a"), (5, b"b"), (6, b"c")], "differ at slot 5"),
    ],
)
def test_it_compares_only_equal_slots(answers, words):
    assert words in digest_warning(
        [StatusResponse(applied_slot=slot, digest=each) for slot, each in answers], 3
    )
