"""The commands of docs/start/paxos.md print what it shows. tests/scripts/test_guide.py checks its transcripts."""

import re
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

PAGE = "docs/start/paxos.md"
CLUSTER, WRITES, CHAOS = (block.text for block in blocks(PAGE))
SLOT = re.compile(r"^ *\d+ +(?:(?P<round>\d+)\.\w{4}|-) +(?P<entry>.*)  \[session \d+\]$", re.MULTILINE)
"""A line of ``paxos-rsm log``. It has no ballot if the server has fetched the entry from a peer."""


@pytest.fixture
def reader(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reading:
        yield reading


def without_slots(output):
    """Returns the words of an output. Slots, ballots and sessions vary, and a resent command can appear twice."""
    entries = dict.fromkeys(found["entry"] for found in SLOT.finditer(output))
    return SLOT.sub("", output).split(), list(entries)


def test_the_log_shows_a_higher_ballot_after_the_leader_is_killed(reader):
    reader.shell(CLUSTER)
    lines = re.sub(r"(?<=kill -9 )\d+", reader.leader_pid(), reader.here(WRITES))
    printed = reader.type("exec 2>errors", *typed(lines))

    shown = re.sub(r"^\$ .*\n", "", WRITES, flags=re.MULTILINE)
    assert without_slots(printed) == without_slots(shown)
    first, *_, last = (found["round"] for found in SLOT.finditer(printed))
    if first and last:
        assert int(first) < int(last)


def without_numbers(text):
    return re.sub(r"(?<=digest )\w+|\d[\d,]*", "N", text).splitlines()


@pytest.mark.timeout(600)
def test_chaos_reports_the_checks_that_the_page_shows(reader):
    printed = reader.type("exec 2>errors", CHAOS)

    (shown,) = (each.text for each in all_blocks((ROOT / PAGE).read_text("utf-8")) if each.language == "text")
    assert set(without_numbers(shown)) <= set(without_numbers(printed)), printed
