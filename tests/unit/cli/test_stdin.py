"""Reading lines from standard input. Invalid UTF-8 becomes surrogates."""

import os
import sys

import pytest

from paxos_rsm.cli.stdin import InputLines, arriving_lines, text_lines


async def test_lines_arrive_one_by_one(monkeypatch):
    reader, writer = os.pipe()
    with os.fdopen(reader) as stdin, os.fdopen(writer, "wb", buffering=0) as pipe:
        monkeypatch.setattr(sys, "stdin", stdin)
        lines = arriving_lines()
        for line, shown in ((b"one\r\n", "one"), (b"\xff\n", "\udcff"), (b"\n", "")):
            pipe.write(line)
            assert await anext(lines) == shown
        pipe.write(b"the last, without a line break")
        pipe.close()
        assert [line async for line in lines] == ["the last, without a line break"]


async def test_a_file_is_standard_input_too(monkeypatch, tmp_path):
    (tmp_path / "lines").write_bytes(b"a\r\n\xffb\n\nc")
    with (tmp_path / "lines").open() as file:
        monkeypatch.setattr(sys, "stdin", file)
        assert [line async for line in arriving_lines()] == ["a", "\udcffb", "", "c"]
    with (tmp_path / "lines").open() as file:
        monkeypatch.setattr(sys, "stdin", file)
        assert list(text_lines()) == ["a", "\udcffb", "", "c"]


@pytest.mark.parametrize(("early", "late"), [("", ""), ("half a line", ""), ("\n", "more\n")])
def test_unread_text_is_found_while_the_pipe_stays_open(monkeypatch, early, late):
    reader, writer = os.pipe()
    with os.fdopen(reader) as stdin, os.fdopen(writer, "wb", buffering=0) as pipe:
        monkeypatch.setattr(sys, "stdin", stdin)
        reading = InputLines()
        pipe.write(f"one\n{early}".encode())
        assert next(reading.lines) == "one"
        pipe.write(late.encode())
        assert reading.first_unread() == (early + late).strip()
