"""Each transcript in docs/start/paxos.md is an unbroken part of the output of the script that it links to."""

import re

import pytest

from tests.manual import ROOT
from tests.scripts import script

PAGE = ROOT / "docs/start/paxos.md"
TABLE = re.compile(r"^\| \[Transcript\]\((.+?)\) .*\n\|-.*\n((?:\|.*\n)+)", re.MULTILINE)
TRANSCRIPTS = TABLE.findall(PAGE.read_text("utf-8"))


def test_all_transcripts_are_found():
    assert len(TRANSCRIPTS) == PAGE.read_text("utf-8").count("| What happens |") > 0


@pytest.mark.parametrize(
    ("link", "rows"), TRANSCRIPTS, ids=[link.rpartition("/")[2] for link, _ in TRANSCRIPTS]
)
def test_a_transcript_is_the_output_of_its_script(link, rows):
    quoted = [row.split("|")[1].strip(" `") for row in rows.splitlines()]
    blocks, _ = script.parse((PAGE.parent / link).read_text("utf-8"))
    output = [line.strip() for block in blocks for line in block.output]
    assert "\n".join(["", *quoted, ""]) in "\n".join(["", *output, ""])
