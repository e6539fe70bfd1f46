"""Follows the guide that ports a servicer, step by step."""

import re
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually
from tests.manual import ROOT, all_blocks, blocks

pytestmark = pytest.mark.manual

PAGE = "docs/build/port-a-servicer.md"
RUFF = re.search("`(ruff check .*?)`", (ROOT / PAGE).read_text("utf-8"))[1]


def follow(reader, **part):
    """Saves the files of a part of the page, and applies each diff to the one place that has its old lines."""
    for block in blocks(PAGE, **part):
        if block.file:
            (reader.folder / block.file).write_text(block.text)
            continue
        old, new = (
            "".join(line[1:] for line in block.text.splitlines(True) if line[0] in marks)
            for marks in (" -", " +")
        )
        files = [reader.folder / name for name in ("booking.proto", "booking.py")]
        [file] = [each for each in files if each.read_text().count(old) == 1]
        file.write_text(file.read_text().replace(old, new))


@pytest.mark.timeout(300)
def test_from_an_ordinary_servicer_to_a_cluster(tmp_path):
    banned, failure = [
        each.text for each in all_blocks((ROOT / PAGE).read_text("utf-8")) if each.language == "text"
    ]
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read(PAGE, end="## 1.")
        follow(reader, begin="## 1.", end="## 3.")
        assert reader.run(RUFF)[1].splitlines()[:-1] == banned.splitlines()
        code, printed = reader.run("python -m pytest test_booking.py")
        assert code == 1
        for line in failure.splitlines():
            assert line.removesuffix("...").strip() in printed

        follow(reader, begin="## 3.", end="## Run it")
        assert reader.run(RUFF)[0] == 0
        reader.read(PAGE, begin="## Run it")
        simulation = (
            "from paxos_rsm.testing import simulate; from booking import Seats; simulate(Seats, seeds=2)"
        )
        assert "DeterminismWarning" not in reader.type(f"python -c '{simulation}' 2>&1")

        reader.start_cluster("paxos-rsm cluster --machine booking:Seats")
        _, mails = reader.start("exec python mailer.py")
        ticket = reader.type("paxos-rsm call Seats Hold seat=12A").strip()
        reader.type(f"paxos-rsm call Seats Buy '{ticket}'")
        eventually(lambda: "mail for seat 12A" in mails.read_text(), "mail")
        assert "warning" not in reader.cluster_output.read_text()
