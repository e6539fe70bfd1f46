"""Reading lines from standard input."""

import io
import os
import sys

import pytest

from paxos_rsm.cli.stdin import arriving_lines, text_lines
from tests.unit.cli.helpers import refused, run, values


async def test_lines_arrive_one_by_one(monkeypatch):
    reader, writer = os.pipe()
    with os.fdopen(reader) as stdin, os.fdopen(writer, "wb", buffering=0) as pipe:
        monkeypatch.setattr(sys, "stdin", stdin)
        lines = arriving_lines()
        for line, shown in ((b"one\r\n", "one"), (b"\xc3\xa9\n", "é"), (b"\n", "")):
            pipe.write(line)
            assert await anext(lines) == shown
        pipe.write(b"the last, without a line break")
        pipe.close()
        assert [line async for line in lines] == ["the last, without a line break"]


async def test_a_file_is_standard_input_too(monkeypatch, tmp_path):
    (tmp_path / "lines").write_bytes(b"a\r\n\xc3\xa9b\n\nc")
    with (tmp_path / "lines").open() as file:
        monkeypatch.setattr(sys, "stdin", file)
        assert [line async for line in arriving_lines()] == ["a", "éb", "", "c"]
    with (tmp_path / "lines").open() as file:
        monkeypatch.setattr(sys, "stdin", file)
        assert list(text_lines()) == ["a", "éb", "", "c"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "head", "end"),
    [("put k", b"", b""), ("txn", b"", b""), ("shell", b"", b""), ("shell", b"txn\n\n", b"\n")],
)
def test_reading_stops_at_32_mib(server, command, head, end):
    class Watched(io.BytesIO):
        def close(self):
            """Keeps the position available."""

    source = Watched(head + (b"put k " + b"v" * 2**16 + end) * 540)
    assert "32 MiB" in refused(*command.split(), stdin=source, code=1)
    assert 32 << 20 < source.tell() < 33 << 20
    assert not values(server)


def test_the_limit_covers_a_whole_transaction_but_not_a_whole_script(server, monkeypatch):
    monkeypatch.setattr("paxos_rsm.cli.stdin.INPUT_BYTES_MAX", 100_000)
    monkeypatch.setattr("paxos_rsm.cli.data.txn.EAGER_LINES", 1)
    assert "too large" in refused("txn", stdin="\n" + "put k v\n" * 20_000, code=1)
    script = ("#" * 70_000 + "\n") * 3 + "txn\n\nput a 1\nput b 2\nput c 3\n\n\n"
    assert run("shell", stdin=script).exit_code == 0
    assert values(server) == {b"a": b"1", b"b": b"2", b"c": b"3"}
