"""Each line for the journal has the priority that we chose, and other outputs have none."""

import logging
import os
import re
import socket
import sys
from contextlib import closing

import pytest
from hypothesis import given
from hypothesis import strategies as st

from paxos_rsm.util.logging import handler_for
from paxos_rsm.util.os.journal import LINE_BYTES_MAX, JournalPriority, is_journal, with_prefixes
from paxos_rsm.util.os.outputs import (
    AppendedFile,
    _Outlet,
    direct_stream,
    finish_outputs,
    spooled_file,
    spooled_streams,
)
from tests.support.journal import PlayedJournal, entries_in

pytestmark = pytest.mark.slow

PIECES = st.sampled_from(["<0>", "\n", "\0", "é", "𝄞", "x", "<0>" * 17_000, "€" * 17_000])


@pytest.fixture
def journal(monkeypatch):
    with closing(PlayedJournal()) as journal:
        monkeypatch.setenv("JOURNAL_STREAM", journal.variable)
        yield journal


@given(st.lists(PIECES, max_size=6).map("".join))
def test_no_text_chooses_its_priority_or_loses_a_character(text):
    entries = entries_in(with_prefixes(text.encode(), JournalPriority.INFO))
    assert {priority for priority, _ in entries} <= {6}
    assert "".join(line for _, line in entries) == re.sub("[\n\0]", "", text)


def test_a_long_line_that_is_not_utf8_is_cut_too():
    lines = with_prefixes(b"\x80" * (2 * LINE_BYTES_MAX), JournalPriority.INFO).splitlines()
    assert len(lines) == 3
    assert max(map(len, lines)) < 48 * 1024


def test_only_the_socket_that_the_variable_names_is_the_journal(journal, tmp_path, monkeypatch):
    with socket.socket(socket.AF_UNIX) as other, (tmp_path / "log").open("w") as file:
        assert is_journal(journal.descriptor)
        assert not is_journal(other.fileno())
        assert not is_journal(file)
    assert not is_journal(file), "closed"
    monkeypatch.delenv("JOURNAL_STREAM")
    assert not is_journal(journal.descriptor)


def test_a_server_marks_records_by_their_level_and_prints_as_information(journal, monkeypatch):
    with open(journal.descriptor, "w", closefd=False) as stream:
        monkeypatch.setattr(sys, "stderr", stream)
        with spooled_streams():
            sys.stderr.write("<0>unfinished")
            for level in (logging.DEBUG, logging.INFO, 25, logging.WARNING, logging.ERROR, logging.CRITICAL):
                handler_for(sys.stderr).handle(logging.makeLogRecord({"levelno": level, "msg": level}))
            sys.stderr.buffer.write(b"<0>bytes")
    records = [(7, "10"), (6, "20"), (6, "25"), (4, "30"), (3, "40"), (3, "50")]
    assert journal.entries() == [(6, "<0>unfinished"), *records, (6, "<0>bytes")]


def test_a_stream_without_a_thread_marks_its_lines_too(journal):
    with direct_stream(journal.descriptor) as stream:
        print("<0>one\n<0>two", 3, file=stream)
        handler_for(stream).handle(logging.makeLogRecord({"levelno": logging.WARNING, "msg": "a\n<0>b"}))
    assert journal.entries() == [(6, "<0>one"), (6, "<0>two"), (6, " 3"), (4, "a"), (4, "<0>b")]


def test_a_path_that_names_the_journal_gets_one_prefix(journal, tmp_path):
    (tmp_path / "link").symlink_to(f"/dev/fd/{journal.descriptor}")
    file = AppendedFile(tmp_path / "link")
    file.write(b"audit\n")
    with spooled_file(file, str) as stream:
        handler_for(stream).handle(logging.makeLogRecord({"levelno": logging.ERROR, "msg": "log"}))
        assert finish_outputs()
    assert journal.entries() == [(6, "audit"), (3, "log")]


def test_the_notice_of_dropped_lines_is_a_warning(journal):
    written = []

    def write(data):
        if b"lost" in data:
            raise OSError
        written.append(data)

    with _Outlet(write, "{} dropped".format, journal.descriptor) as outlet:
        for line in (b"lost\n", b"next\n"):
            outlet.write(line)
            assert outlet.spool.wait(60)
    assert written == [b"<4>1 dropped\n", b"<6>next\n"]


@pytest.mark.usefixtures("journal")
def test_a_pipe_gets_no_prefix():
    source, sink = os.pipe()
    with direct_stream(sink) as stream:
        print("<0>text", file=stream)
        handler_for(stream).handle(logging.makeLogRecord({"levelno": logging.ERROR, "msg": "record"}))
    os.close(sink)
    with open(source) as pipe:
        assert pipe.read() == "<0>text\nrecord\n"
