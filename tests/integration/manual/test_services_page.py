"""Follows the guides on gRPC services. tests/interop/test_replicated_service.py runs the Node.js client."""

import json
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.manual import ROOT, all_blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

PAGE = "docs/build/grpc-services.md"


@pytest.mark.timeout(300)
def test_from_the_proto_to_a_deployed_change(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read(PAGE)
        assert "call shop.Stock/Add" in reader.type("paxos-rsm log")
        count = json.loads(reader.type("paxos-rsm call Stock Count name=bolt"))["count"]
        reader.stop_cluster()
        reader.read("docs/build/testing.md")

        proto = tmp_path / "stock.proto"
        proto.write_text(proto.read_text().replace("count = 2;", "count = 2; string note = 3;"))
        generate(tmp_path)
        reader.start_cluster("paxos-rsm cluster --machine stock:Stock")
        added = json.loads(reader.type("paxos-rsm call Stock Add name=bolt count=1 note=new"))
        assert added["count"] == count + 1


def test_a_list_and_a_watch(tmp_path):
    page = "docs/build/grpc-streams.md"
    found = all_blocks((ROOT / page).read_text("utf-8"))
    (from_now_on,) = (each for each in found if each.text.startswith("    @no_side_effects"))
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read(page)

        reader.stop_cluster()
        with open(tmp_path / "feed.py", "a") as code:
            code.write(from_now_on.text)
        program = (tmp_path / "reader.py").read_text()
        (tmp_path / "reader.py").write_text(program.replace('print("list:"', '# print("list:"'))
        reader.start_cluster("paxos-rsm cluster --machine feed:Feed")
        assert "watch: watching\nwatch: second" in reader.type("python reader.py")
