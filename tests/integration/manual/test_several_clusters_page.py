"""The worker and its two local clusters. tests/interop/test_three_machines_page.py runs the rest of the page."""

import re
from contextlib import closing

import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

PAGE = "docs/operate/several-clusters.md"


def test_a_worker_passes_the_token_of_one_cluster_to_another(tmp_path):
    proto, service, start, worker, use = blocks(PAGE, end="## Add a named cluster")
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        offset = holder.take_row(6)[0] - 2479

        def here(text):
            return re.sub(
                r"\b2[34]\d\d\b",
                lambda port: str(int(port[0]) + offset) if port[0] >= "2479" else reader.here(port[0]),
                text,
            )

        for file, _, text in (proto, service, worker):
            (tmp_path / file).write_text(here(text))
        generate, first, second = typed(start.text)
        reader.type(generate)
        reader.start_cluster(first)
        keys, output = reader.start(f"exec {here(second)}")
        eventually(lambda: "leader: n" in output.read_text(), "leader of the store")
        reader.console(use.text)
        for line in ("put a 1", "lock job true"):
            code, said = reader.run(f"paxos-rsm {line}")
            assert (code, PAGE in said) == (1, True), said
        keys.terminate()
        keys.wait()
