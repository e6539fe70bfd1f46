"""Follows the guide on ``paxos-rsm dev``, and compares its terminal with the page."""

import re
from contextlib import closing
from zipfile import ZipFile

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.cli.dev_session import dev_session
from tests.integration.manual.reader import Reader
from tests.manual import ROOT, all_blocks

pytestmark = pytest.mark.manual

VARYING = re.compile(r"\d\d:\d\d:\d\d|[\d.]+ ms|127\.0\.0\.1:\d+")


def test_the_terminal_shows_what_the_page_does(tmp_path):
    page = (ROOT / "docs/build/developing.md").read_text("utf-8")
    proto, servicer, start, calls, shown, methods, reloaded, state, *_ = all_blocks(page)
    for block in (proto, servicer):
        (tmp_path / block.file).write_text(block.text)
    with dev_session(tmp_path, start.text.split()[-1]) as dev, closing(Reader(tmp_path, dev.port)) as reader:

        def check(block):
            printed = dev.until(block.text.splitlines(keepends=True)[-1])
            assert VARYING.sub("", printed).lstrip() == VARYING.sub("", block.text)

        reader.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        reader.console(calls.text)
        check(shown)
        before_method, _, _ = servicer.text.partition("    def Hold")
        dev.edit("seats.py", servicer.text, before_method + methods.text)
        check(reloaded)
        assert "warning" not in dev.until("Ctrl-C stops\n")
        dev.type("")
        check(state)

        dev.edit("seats.proto", "guest = 2;", "guest = 2; int32 row = 3;")
        assert "generated seats_pb2.py\n" in dev.until("serving")
        assert dev.call("/Seats/Hold", guest="Al", row=1) == {"guest": "Al", "row": 1}


@pytest.mark.timeout(300)
def test_the_packaged_project_is_served_checked_and_built(tmp_path):
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take(1)[0])) as reader:
        reader.environment["PYTHONPATH"] = str(tmp_path / "src")  # the effect of `pip install -e .`
        reader.environment["PAXOS_RSM_COMMAND_TIMEOUT"] = "1m"
        reader.read("docs/build/developing.md", begin="## A packaged project")
        assert "warning" not in reader.cluster_output.read_text()
        reader.stop_cluster()

        reader.type("python -m hatchling build -t wheel")
        with ZipFile(next(tmp_path.glob("dist/*.whl"))) as wheel:
            assert {"shop/service.py", "shop/v1/stock_pb2_grpc.py"} < set(wheel.namelist())

        service = tmp_path / "src/shop/service.py"
        service.write_text(service.read_text().replace("request.count", "request.amount"))
        assert '"Item" has no attribute "amount"' in reader.run("mypy --strict src")[1]
