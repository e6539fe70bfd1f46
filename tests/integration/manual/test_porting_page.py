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
TEXT = (ROOT / PAGE).read_text("utf-8")
RUFF = re.search("`(ruff check .*?)`", TEXT)[1]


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
    banned, failure = [each.text for each in all_blocks(TEXT) if each.language == "text"]
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read(PAGE, end="## 1.")
        follow(reader, begin="## 1.", end="## 3.")
        assert reader.run(RUFF)[1].splitlines()[:-1] == banned.splitlines()
        code, printed = reader.run("python -m pytest test_booking.py")
        assert code == 1
        assert "ALREADY_EXISTS" in printed
        for line in failure.splitlines():
            assert line.removesuffix("...").strip() in printed

        follow(reader, begin="## 3.", end="## Run it")
        assert reader.run(RUFF)[0] == 0
        reader.read(PAGE, begin="## Run it", end="## If your servicer")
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


ASYNCIO_SERVICER = """\
import asyncio
import traceback  # named

NEXT_ID = 0


async def Add(self, request, context):
    global NEXT_ID  # named
    NEXT_ID += 1
    self.queue = asyncio.Queue()  # named
    self.task = asyncio.create_task(self.expire(request))  # named
    asyncio.get_running_loop().call_later(5, self.clean)  # named
    await asyncio.sleep(1)  # named
    self.errors.append(traceback.format_exc())
    return request
"""


@pytest.fixture
def reader(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take(1)[0])) as reader:
        for block in all_blocks(TEXT):
            if block.file == "replicated-ruff.toml":
                (tmp_path / block.file).write_text(block.text)
        yield reader


def test_ruff_names_the_lines_of_an_asyncio_servicer(reader):
    (reader.folder / "booking.py").write_text(ASYNCIO_SERVICER)
    named = re.findall(r"^booking\.py:(\d+)", reader.run(RUFF)[1], re.MULTILINE)
    lines = enumerate(ASYNCIO_SERVICER.splitlines(), 1)
    assert named == [str(number) for number, line in lines if line.endswith("# named")]


@pytest.mark.parametrize("has_setting", [True, False])
def test_the_setting_of_the_page_keeps_its_comments_through_a_fix(reader, has_setting):
    accepted = ASYNCIO_SERVICER.replace("NEXT_ID  # named", "NEXT_ID  # noqa: PLW0603")
    (reader.folder / "booking.py").write_text(accepted.replace("# named", "# noqa: TID251"))
    setting = re.search("`(external = .*?)`", TEXT)[1] if has_setting else ""
    (reader.folder / "ruff.toml").write_text(f'[lint]\nselect = ["RUF100"]\n{setting}\n')
    assert reader.run(RUFF)[0] == 0
    reader.type("ruff check --fix booking.py")
    assert (reader.run(RUFF)[0] == 0) == has_setting


def test_the_options_of_the_page_find_a_lost_await(reader):
    reader.read(PAGE, begin="## Bidirectional", end="The callers need no change")
    reader.type("python -m grpc_tools.protoc -I . --python_out=. --grpc_python_out=. room.proto")
    (reader.folder / "test_room.py").write_text("""
from paxos_rsm.testing import ServiceTester
from room import Line, Room, RoomStub

class Ported(Room):
    async def store(self, text):
        self.texts.append(text)

    def Say(self, request, context):
        self.store(request.text)
        return request

def test_say():
    RoomStub(ServiceTester(Ported).channel()).Say(Line(text="lost"))
""")
    code, printed = reader.run(re.search("`(python -m pytest -W .*?)`", TEXT)[1] + " test_room.py")
    assert code == 1
    assert "never awaited" in printed


def test_the_bidirectional_stream(reader):
    reader.read(PAGE, begin="## Bidirectional")
    assert reader.run(RUFF.replace("booking.py", "room.py"))[0] == 0
    eventually(lambda: reader.cluster_output.read_text().count("Room/Say") == 2, "the lines of both commands")
    assert "Traceback" not in reader.cluster_output.read_text()
