"""Types the guides on services in their order, in one folder, and checks that the result is examples/bank."""

import json
import re
import signal
from contextlib import closing
from dataclasses import make_dataclass
from decimal import Decimal

import httpx
import jwt
import pytest

from paxos_rsm.grpcio import ServiceMachine, scheduled
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.integration.manual.bank_folder import edit, steps, text_of, write_bank
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import ROOT
from tests.support.declared_states import create, dump, load, version
from tests.support.protos import compiled, generate

pytestmark = pytest.mark.manual

VARYING = re.compile(r"\d\d:\d\d:\d\d|[\d.]+ ms|\d+(?= done)")
EXAMPLE_FILES = "bank.proto", "bank.py", "provider.py", "test_bank.py"
STEPS = ROOT / "examples/bank/steps"
UPLOADS = """\
import grpc
import bank_pb2 as pb
from bank_pb2_grpc import BankStub

for member in "127.0.0.1:2379", "127.0.0.1:2381":
    bank = BankStub(grpc.insecure_channel(member))
    deposits = iter([pb.DepositRequest(name="ann", cents=1)] * 1200)
    bank.DepositAll(deposits, metadata=[("idempotency-key", "payroll")], wait_for_ready=True)
print(bank.GetAccount(pb.GetAccountRequest(name="ann")).cents)  # 1200
"""
"""The second upload is a retry."""


class BankReader(Reader):
    """Also edits files, starts servers by hand, and looks at the terminal of ``paxos-rsm dev``."""

    def __init__(self, folder, port):
        super().__init__(folder, port)
        self.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        self.members = {}
        """The process that each line with member.sh has started."""

    def follow(self, page, begin="", end=""):
        for step in steps(page, begin, end):
            if step.is_edit:
                self.edit(step._replace(text=self.here(step.text)))
            elif step.language == "console":
                self.console(step.text)
            elif step.language == "sh":
                self.enter(step.text)
            elif step.text.startswith("$ "):
                self.check_shortened(step.text)
            elif step.language == "text":
                self.wait_for_terminal(step.text)
            else:
                assert step.language == "mermaid", step

    def edit(self, step):
        has_dev = self.cluster and self.cluster.poll() is None and "paxos-rsm dev" in self.cluster.args[-1]
        if not has_dev or step.language == "sh":
            edit(self.folder, step)
            return
        starts = self.cluster_output.read_text().count("serving")
        edit(self.folder, step)
        eventually(lambda: self.cluster_output.read_text().count("serving") > starts, "reload")

    def enter(self, block):
        for line in typed(block):
            if line.startswith("paxos-rsm server"):
                self.start_server(line)
            elif line.startswith("sh member.sh"):
                self.stop_cluster()
                self.start_member(self.here(line))
            else:
                self.shell(line)

    def check_shortened(self, block):
        """Types a command whose output the page shortens with dots."""
        line, shown = block.removeprefix("$ ").split("\n", 1)
        pattern = ".*".join(re.escape(part.strip()) for part in shown.split("..."))
        printed = self.type(line)
        assert re.search(pattern, printed), printed

    def wait_for_terminal(self, text):
        def is_shown():
            printed = VARYING.sub("", self.cluster_output.read_text())
            return all(line in printed for line in VARYING.sub("", text).splitlines())

        eventually(is_shown, f"{text} in {self.cluster_output}")

    def start_server(self, line):
        """The page leaves the peer port at its default."""
        self.stop_cluster()
        line = self.here(f"exec {line} --listen-peer-urls http://127.0.0.1:2380")
        self.cluster, self.cluster_output = self.start(line)
        self.wait_for_terminal("ready to serve")

    def start_member(self, line):
        self.members[line], output = self.start(f"exec {line}")
        return output

    def stop_member(self, line):
        self.members[line].send_signal(signal.SIGINT)
        assert self.members[line].wait() == 0

    def restart(self, *lines):
        for line in lines:
            self.stop_member(line)
            output = self.start_member(line)
            eventually(lambda output=output: "ready to serve" in output.read_text(), f"start in {output}")


def follow_write(reader):
    """docs/services/write.md"""
    reader.follow("write")
    assert "call bank.Bank/Deposit" in reader.type("paxos-rsm log")


def follow_state(reader):
    """docs/services/state.md"""
    reader.follow("state")
    assert "warning" not in reader.cluster_output.read_text()


def follow_test(reader):
    """docs/services/test.md"""
    reader.stop_cluster()
    reader.follow("test", end="## What the tester checks")

    code = reader.folder / "bank.py"
    correct = code.read_text()
    booking, check = "        self.book(request.target, request.cents)\n", "        if self.balance("
    code.write_text(correct.replace(booking, "").replace(check, booking + check))
    [failure] = steps("test", "## What the tester checks", "## Test with faults")
    assert failure.text.strip() in reader.run("python -B -m pytest -q test_bank.py")[1]
    code.write_text(correct)

    reader.follow("test", "## Test with faults")


def follow_call(reader):
    """docs/services/call.md. tests/interop runs its program for Node.js, and its web page in a browser."""
    reader.follow("call", end="## A web page")


def follow_secure(reader):
    """docs/services/secure.md"""
    reader.follow("secure")
    assert (reader.folder / "bank.py").read_text() == (STEPS / "after_secure.py").read_text("utf-8")


def follow_change(reader):
    """docs/services/change.md. It also goes back after the first member."""
    reader.environment["PAXOS_RSM_PAUSE_TIMEOUT_MS"] = "600000"
    code = reader.folder / "bank.py"
    protoc, test, check, back_up = re.findall(r"^\d\. .*: `(.*)`$", text_of("change"), re.MULTILINE)
    reader.follow("change", end="Our bank has a bug")
    eventually(lambda: reader.run("paxos-rsm endpoint health")[0] == 0, "healthy members")
    reader.follow("change", "Our bank has a bug", "## Fix a command")
    first, second, third = reader.members

    earlier = code.read_text()
    reader.follow("change", "## Fix a command", "## The checklist")
    reader.type(protoc, test)
    assert "no differences" in reader.type(check)
    reader.type(back_up)
    later = code.read_text()
    reader.restart(first)
    eventually(lambda: "commands wait" in reader.run("paxos-rsm status")[1], "pause")
    code.write_text(earlier)
    reader.restart(first)
    assert "bob" in reader.type("paxos-rsm call Bank GetAccount name=bob")
    assert '"500"' in reader.type("paxos-rsm call Bank Deposit name=ann cents=0")

    code.write_text(later)
    reader.restart(first, second)
    assert "commands wait" in reader.run("paxos-rsm status")[1]
    assert '"500"' in reader.type("paxos-rsm call Bank GetAccount name=ann")
    reader.restart(third)
    reader.follow("change", "## The checklist", "Then back up")
    reader.type(test, back_up)
    reader.restart(first, second, third)
    reader.follow("change", "Then back up", "### Convert values")
    assert code.read_text() == (STEPS / "after_change.py").read_text("utf-8")
    for line in reader.members:
        reader.stop_member(line)

    backup = max(reader.folder.glob("backups/*.db"))
    reader.python(
        "from bank import Bank\n"
        "from paxos_rsm.testing import ServiceTester\n"
        f'print(ServiceTester(Bank, backup="{backup}").machine.accounts["ann"].history[0].cents)  # 500\n'
    )


def test_the_conversion_of_the_page_on_changes():
    [function] = steps("change", "### Convert values", "## Go back")
    names = {}
    exec(function.text, names)
    old, new = make_dataclass("Account", [("cents", int)]), make_dataclass("Account", [("euros", Decimal)])
    first = create(version(1, {"accounts": dict[str, old]}, accounts={"ann": old(505)}))
    third = version(3, {"accounts": dict[str, new]}, migrations={3: names["to_euros"]})
    assert load(third, dump(first)).accounts == {"ann": new(Decimal("5.05"))}


def follow_background_work(reader):
    """docs/services/background-work.md"""

    def state():
        return json.loads(reader.type("paxos-rsm state 2>/dev/null"))["state"]

    reader.follow("background-work", end="Two seconds later")
    eventually(lambda: "eve" in state()["accounts"], "gift")
    reader.follow("background-work", "Two seconds later", "## Expire what has gone silent")
    reader.follow("background-work", "## Call another system")
    eventually(lambda: not state().keys() & {"send", "move"}, "end of all calls")
    assert "warning" not in reader.cluster_output.read_text()


def test_the_heartbeat_of_the_page_on_background_work():
    [methods] = steps("background-work", "## Expire what has gone silent", "## Call another system")
    proto = 'syntax = "proto3"; package roll; service Roll { rpc Heartbeat(Beat) returns (Beat); }'
    stubs = compiled("roll", proto + " message Beat { string name = 1; }")
    names = {"__name__": __name__, "ServiceMachine": ServiceMachine, "scheduled": scheduled, "stubs": stubs}
    exec(
        f"class Roll(ServiceMachine, stubs.RollServicer):\n    workers: set[str] = set()\n{methods.text}",
        names,
    )
    tester = ServiceTester(names["Roll"])
    for name in ["dead", *["live"] * 4]:
        stubs.RollStub(tester.channel()).Heartbeat(stubs.roll__pb2.Beat(name=name))
        tester.advance(10)
    assert tester.machine.workers == {"live"}


def follow_streams(reader):
    """docs/services/streams.md. It then tries on three members what the page shows with the tester."""
    reader.follow("streams", end="## Check a token")
    reader.start_cluster("paxos-rsm cluster --machine bank:Bank --fresh")
    _, followed = reader.start("paxos-rsm call Bank Statement name=ann follow=true --caller ann")
    reader.python(UPLOADS)
    eventually(lambda: followed.read_text().count("number") == 1200, "whole statement")
    assert "unimplemented" in reader.type(reader.here("curl --json {} 127.0.0.1:2379/bank.Bank/BookAll"))
    reader.stop_cluster()
    reader.type("pytest -q test_faults.py -k random")


def follow_tokens(reader):
    """The last section of docs/services/streams.md"""
    reader.follow("streams", "## Check a token")

    def pay(key, expiry):
        token = jwt.encode({"sub": "ann", "exp": expiry}, jwt.PyJWK.from_json(key))
        url = reader.here("http://127.0.0.1:2379/Web/Pay")
        headers = {"Authorization": f"Bearer {token}"}
        body = {"source": "ann", "target": "bob", "cents": 1}
        return httpx.post(url, json=body, headers=headers, trust_env=False, timeout=TIMEOUT_S).status_code

    key = reader.environment["BANK_KEY"]
    assert [pay(key, 2**33), pay(key.replace("only", "else"), 2**33), pay(key, 1)] == [200, 401, 401]


@pytest.mark.timeout(1200)
def test_from_an_empty_folder_to_the_example(tmp_path):
    with PortHolder() as holder, closing(BankReader(tmp_path, holder.take_row(6)[0])) as reader:
        follow_write(reader)
        follow_state(reader)
        follow_test(reader)
        follow_call(reader)
        follow_secure(reader)
        follow_change(reader)
        follow_background_work(reader)
        follow_streams(reader)
        follow_tokens(reader)
    for name in EXAMPLE_FILES:
        assert (tmp_path / name).read_text() == (ROOT / "examples/bank" / name).read_text("utf-8"), name


@pytest.fixture
def reader(tmp_path):
    """A reader who has the files of the first page."""
    write_bank(tmp_path, "write")
    with PortHolder() as holder, closing(BankReader(tmp_path, holder.take_row(6)[0])) as reader:
        yield reader


REFUSING_TEST = """
import grpc, pytest
from bank import Bank
from bank_pb2 import DepositRequest
from bank_pb2_grpc import BankStub
from paxos_rsm.testing import ServiceTester
from refusals import Refused, refusing

class Strict(Bank):
    @refusing
    def Deposit(self, request, context):
        raise Refused("closed")

def test_refusal():
    with pytest.raises(grpc.RpcError) as caught:
        BankStub(ServiceTester(Strict).channel()).Deposit(DepositRequest())
    assert caught.value.code() == grpc.StatusCode.FAILED_PRECONDITION
"""


def test_the_guides_decorator_refuses_without_an_undo(reader):
    (reader.folder / "test_refusing.py").write_text(REFUSING_TEST)
    reader.run("python -m grpc_tools.protoc -I . --python_out=. --grpc_python_out=. bank.proto")
    code, printed = reader.run(
        "python -B -m pytest -q -W error::paxos_rsm.testing.DeterminismWarning test_refusing.py"
    )
    assert code == 0, printed


def test_a_local_cluster_keeps_its_data_through_a_change_of_the_proto(reader):
    reader.start_cluster("paxos-rsm cluster --machine bank:Bank")
    reader.type("paxos-rsm call Bank Deposit name=ann cents=5")
    reader.stop_cluster()
    proto = reader.folder / "bank.proto"
    proto.write_text(proto.read_text().replace("DepositRequest {", "DepositRequest { string note = 3;"))
    generate(reader.folder)
    reader.start_cluster("paxos-rsm cluster --machine bank:Bank")
    assert '"cents": "6"' in reader.type("paxos-rsm call Bank Deposit name=ann cents=1 note=new")


def test_the_service_port_answers_the_request_of_the_web_page(reader):
    server, script = steps("call", "## A web page")
    origin = "http://localhost:8000"
    assert origin in server.text
    [line] = typed(server.text)
    reader.start_server(f"{line} --listen-client-urls http://127.0.0.1:2379")
    [url] = re.findall(r'fetch\("(.*?)"', reader.here(script.text))
    body, headers = {"name": "ann", "cents": 1}, {"Origin": origin}
    response = httpx.post(url, json=body, headers=headers, trust_env=False, timeout=TIMEOUT_S)
    assert response.headers["access-control-allow-origin"] == origin
    assert script.text.endswith(f"// {response.text.strip()}\n")
