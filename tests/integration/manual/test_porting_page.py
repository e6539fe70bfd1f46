"""Follows docs/services/port.md. No test lets its servicer reach the auditor."""

import re
import shutil
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.bank_folder import edit, steps, text_of, write_bank
from tests.integration.manual.reader import Reader
from tests.manual import ROOT

pytestmark = pytest.mark.manual

SETTINGS = ROOT / "examples/replicated-ruff.toml"
RUFF = f"ruff check --config {SETTINGS.name} --output-format concise ported.py"
TESTER = """\
from unittest.mock import Mock

import bank_pb2 as pb
import ported
from bank_pb2_grpc import BankStub
from paxos_rsm.testing import ServiceTester

ported.urlopen = Mock()
"""
REPORTS = """
def test_a_deposit_is_reported_once():
    tester = ServiceTester(ported.Bank)
    assert BankStub(tester.channel()).Deposit(pb.DepositRequest(name="ann", cents=5)).cents == 5
    tester.advance(60)
    [call] = ported.urlopen.call_args_list
    assert call.args[0].data == b'["ann", 5]'
    assert call.args[0].get_header("Idempotency-key")
"""
LOST_AWAIT = """
class Ledger:
    async def store(self, cents, request):
        cents[request.name] = request.cents

class Careless(ported.Bank):
    def Deposit(self, request, context):
        Ledger().store(self.cents, request)
        return pb.Account()

def test_deposit():
    BankStub(ServiceTester(Careless).channel()).Deposit(pb.DepositRequest(name="ann", cents=5))
"""
TIMER = """
import threading

class Timed(ported.Bank):
    def Deposit(self, request, context):
        threading.Timer(0, int).start()
        return pb.Account()

def test_deposit():
    BankStub(ServiceTester(Timed, compare=False).channel()).Deposit(pb.DepositRequest())
"""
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
    """A reader who has ported the servicer."""
    write_bank(tmp_path, "write")
    shutil.copy(SETTINGS, tmp_path)
    for step in steps("port"):
        if step.is_edit:
            edit(tmp_path, step)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take(1)[0])) as reader:
        reader.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        yield reader


def test_the_commands_print_what_the_page_shows(reader):
    reader.read("docs/services/port.md")
    assert "warning" not in reader.cluster_output.read_text()


def test_the_ported_servicer_reports_a_deposit(reader):
    (reader.folder / "test_ported.py").write_text(TESTER + REPORTS)
    assert "1 passed" in reader.type("pytest test_ported.py")


def test_the_tester_names_the_line_of_a_timer(reader):
    (reader.folder / "test_ported.py").write_text(TESTER + TIMER)
    assert re.search(r"test_ported.py:\d+: .*starts a thread", reader.type("pytest test_ported.py"))


def test_the_options_of_the_page_find_a_lost_await(reader):
    (reader.folder / "test_ported.py").write_text(TESTER + LOST_AWAIT)
    code, printed = reader.run(re.search("`(pytest -W .*?)`", text_of("port"))[1] + " test_ported.py")
    assert code == 1
    assert "never awaited" in printed


def test_ruff_names_the_lines_of_an_asyncio_servicer(reader):
    (reader.folder / "ported.py").write_text(ASYNCIO_SERVICER)
    named = re.findall(r"^ported\.py:(\d+)", reader.run(RUFF)[1], re.MULTILINE)
    lines = enumerate(ASYNCIO_SERVICER.splitlines(), 1)
    assert named == [str(number) for number, line in lines if line.endswith("# named")]


@pytest.mark.parametrize("has_setting", [True, False])
def test_the_setting_of_the_page_keeps_its_comments_through_a_fix(reader, has_setting):
    accepted = ASYNCIO_SERVICER.replace("NEXT_ID  # named", "NEXT_ID  # noqa: PLW0603")
    (reader.folder / "ported.py").write_text(accepted.replace("# named", "# noqa: TID251"))
    setting = re.search("`(external = .*?)`", SETTINGS.read_text())[1] if has_setting else ""
    (reader.folder / "ruff.toml").write_text(f'[lint]\nselect = ["RUF100"]\n{setting}\n')
    assert reader.run(RUFF)[0] == 0
    reader.type("ruff check --fix ported.py")
    assert (reader.run(RUFF)[0] == 0) == has_setting
