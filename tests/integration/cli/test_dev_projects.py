"""Takes two projects through ``paxos-rsm dev``: one with bugs, and a package with its own generator."""

import re
from contextlib import closing
from zipfile import ZipFile

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.cli.dev_session import dev_session
from tests.integration.manual.reader import Reader
from tests.integration.waiting import eventually

VARYING = re.compile(r"\d\d:\d\d:\d\d|[\d.]+ ms|127\.0\.0\.1:\d+| If it is a class of data.*")
PROTO = """\
syntax = "proto3";
service Seats { rpc Hold(Seat) returns (Seat); }
message Seat { int32 number = 1; string guest = 2; }
"""
SERVICER = """\
import grpc
from paxos_rsm.grpcio import ServiceMachine

from seats_pb2_grpc import SeatsServicer


class Seats(ServiceMachine, SeatsServicer):
    guests: dict[int, str] = {}

    def Hold(self, request, context):
        if not request.guest:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the name is empty")
        self.guests[request.number] = request
        return request
"""
FIX = """\
        if request.number in self.guests:
            context.abort(grpc.StatusCode.ALREADY_EXISTS, "the seat is taken")
        self.guests[request.number] = request.guest
"""
CALLS = """\
generated seats_pb2.py, seats_pb2_grpc.py
serving seats:Seats at 127.0.0.1:2379. Enter shows the state, and Ctrl-C stops
09:15:02 Seats/Hold {number: 4 guest: "Zoé"} -> {number: 4 guest: "Zoé"} (0.2 ms)
    self.guests[4]: missing -> Seat(number=4, guest='Zoé')
warning: a part of the state is not declared, or cannot be saved
    self.guests[4] is a Seat, which no annotation of the state names.
09:15:03 Seats/Hold {number: 4 guest: "Bob"} -> {number: 4 guest: "Bob"} (0.1 ms)
    self.guests[4].guest: 'Zoé' -> 'Bob'
"""
RELOAD = """\
reloading after a change of seats.py
earlier commands: 2 ran again, 1 answered differently
  Seats/Hold {number: 4 guest: "Bob"}
    was {number: 4 guest: "Bob"}
    now ALREADY_EXISTS 'the seat is taken'
"""
PACKAGE = {
    "pyproject.toml": """\
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "shop"
version = "1.0"
dependencies = ["paxos-rsm"]
""",
    "proto/shop/v1/stock.proto": """\
syntax = "proto3";
package shop.v1;
service Stock { rpc Add(Item) returns (Item); }
message Item { string name = 1; int32 count = 2; }
""",
    "src/shop/service.py": """\
from paxos_rsm.grpcio import ServiceContext, ServiceMachine
from shop.v1.stock_pb2 import Item
from shop.v1.stock_pb2_grpc import StockServicer


class Stock(ServiceMachine, StockServicer):
    counts: dict[str, int] = {}

    def Add(self, request: Item, context: ServiceContext) -> Item:
        count = self.counts.get(request.name, 0) + request.count
        self.counts[request.name] = count
        return Item(name=request.name, count=count)
""",
    "stubs.sh": """\
python -m grpc_tools.protoc -I proto --python_out=src --grpc_python_out=src \\
    --mypy_out=src --mypy_grpc_out=src $(find proto -name '*.proto')
""",
    "src/shop/__init__.py": "",
}


def test_the_terminal_shows_two_bugs_and_their_fix(tmp_path):
    (tmp_path / "seats.proto").write_text(PROTO)
    (tmp_path / "seats.py").write_text(SERVICER)
    with dev_session(tmp_path, "seats:Seats") as dev:

        def check(text):
            printed = dev.until(text.splitlines(keepends=True)[-1])
            assert VARYING.sub("", printed).lstrip() == VARYING.sub("", text)

        eventually(lambda: "serving" in dev.output(), "start")
        dev.call("/Seats/Hold", number=4, guest="Zoé")
        eventually(lambda: "warning" in dev.output(), "warning")
        dev.call("/Seats/Hold", number=4, guest="Bob")
        check(CALLS)
        dev.edit("seats.py", "        self.guests[request.number] = request\n", FIX)
        check(RELOAD)
        assert "warning" not in dev.until("Ctrl-C stops\n")
        dev.type("")
        check("self.guests = {4: 'Zoé'}\n")

        dev.edit("seats.proto", "guest = 2;", "guest = 2; int32 row = 3;")
        assert "generated seats_pb2.py\n" in dev.until("serving")
        assert dev.call("/Seats/Hold", guest="Al", row=1) == {"guest": "Al", "row": 1}


@pytest.mark.timeout(300)
def test_a_packaged_project_is_served_checked_and_built(tmp_path):
    for name, text in PACKAGE.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take(1)[0])) as reader:
        reader.environment["PYTHONPATH"] = str(tmp_path / "src")  # the effect of `pip install -e .`
        reader.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        reader.start_cluster('paxos-rsm dev shop.service:Stock --generate "sh stubs.sh"')
        assert '"count": 5' in reader.type("paxos-rsm call Stock Add name=bolt count=5")
        assert "warning" not in reader.cluster_output.read_text()
        reader.stop_cluster()
        reader.type("mypy --strict src")

        reader.type("python -m hatchling build -t wheel")
        with ZipFile(next(tmp_path.glob("dist/*.whl"))) as wheel:
            assert {"shop/service.py", "shop/v1/stock_pb2_grpc.py"} < set(wheel.namelist())

        service = tmp_path / "src/shop/service.py"
        service.write_text(service.read_text().replace("request.count", "request.amount"))
        assert '"Item" has no attribute "amount"' in reader.run("mypy --strict src")[1]
