"""The FastAPI recipe of docs/keys/recipes.md and its variants, under uvicorn, while the leading server is killed."""

import re
import subprocess
import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from itertools import accumulate

import pytest

from tests.integration.manual.coordination_page import PAGE, new_site
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks

pytestmark = pytest.mark.manual

REQUESTS = 6
"""Number of requests before the server is killed, and again afterwards."""
LOCK = {'semaphore("exports", 3)': 'lock("exports")'}
SYNCHRONOUS = {
    "AsyncClient": "Client",
    "async with": "with",
    "async def export": "def export",
    "await export_orders(permit.fencing_token)": "asyncio.run(export_orders(permit.fencing_token))",
    "from fastapi": "import asyncio\nfrom fastapi",
}


def start_application(site, edits):
    """Starts the edited recipe. Returns its port."""
    source = (site.folder / "api.py").read_text()
    for old, new in edits.items():
        assert old in source
        source = source.replace(old, new)
    site.write("api.py", source)
    _, output = site.start("exec uvicorn api:app --host 127.0.0.1 --port 0")
    return int(eventually(lambda: re.search(r"running on \S+:(\d+)", output.read_text()), "uvicorn")[1])


def tokens(site, event):
    """Returns the fencing tokens of the requests whose work has reached ``begin`` or ``end``."""
    details = (each.detail.split() for each in site.records("export"))
    return [int(token) for found, token in details if found == event]


@pytest.mark.parametrize(
    ("edits", "limit"),
    [
        pytest.param({}, 3, id="asynchronous semaphore"),
        pytest.param(LOCK, 1, id="asynchronous lock"),
        pytest.param(SYNCHRONOUS, 3, id="synchronous semaphore"),
        pytest.param(SYNCHRONOUS | LOCK, 1, id="synchronous lock"),
    ],
)
def test_each_request_keeps_its_own_permit(edits, limit, tmp_path):
    """Twelve requests compete for ``limit`` permits.

    The test ends them one by one, and kills the leader after the first.
    """
    with new_site(tmp_path) as site, site.cluster.client(timeout_s=TIMEOUT_S) as kv, ExitStack() as stack:
        port = start_application(site, edits)
        connections, ended = [], set()

        def send_requests():
            for _ in range(REQUESTS):
                connection = HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
                stack.enter_context(closing(connection)).request("POST", "/exports")
                connections.append(connection)

        def queue():
            return sorted(each.create_revision for each in kv.range(prefix="exports/"))

        def end_newest_request():
            """The oldest requests outlast the others, so a block that released the oldest permit would be noticed."""
            left = len(connections) - len(ended)
            eventually(lambda: len(queue()) == left, f"queue of {left} requests")
            eventually(lambda: len(tokens(site, "begin")) >= len(ended) + min(limit, left), "next request")
            working = sorted(token for token in tokens(site, "begin") if token not in ended)
            assert working == queue()[:limit]
            ended.add(working[-1])
            site.write(f"end-{working[-1]}", "")

        send_requests()
        end_newest_request()
        site.cluster[site.cluster.wait_for_leader()].kill()
        end_newest_request()
        end_newest_request()
        send_requests()
        while len(ended) < len(connections):
            end_newest_request()

        assert [each.getresponse().status for each in connections] == [200] * 2 * REQUESTS

        # Never more than `limit` requests have worked at the same time.
        steps = (1 if each.detail.startswith("begin") else -1 for each in site.records("export"))
        assert max(accumulate(steps)) == limit
        eventually(lambda: not queue(), "empty queue")
        eventually(lambda: not kv.leases(), "end of all leases")


def test_the_test_of_the_recipe_passes(tmp_path):
    for file, _, text in blocks(PAGE):
        if file in ("api.py", "test_api.py"):
            (tmp_path / file).write_text(text)
    (tmp_path / "myapp.py").write_text("async def export_orders(token): assert token")
    subprocess.run([sys.executable, "-m", "pytest", "test_api.py"], cwd=tmp_path, check=True)
