"""A client that is configured by variables, and connected with TLS, in programs that fork."""

import os
import subprocess
import sys

import pytest

from paxos_rsm.recipes import Semaphore
from tests.integration.waiting import TIMEOUT_S

pytestmark = pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork here")


@pytest.fixture(scope="module")
def variables(new_shared_cluster):
    """Starts a server with TLS. Returns the environment variables with which a client reaches it."""
    cluster = new_shared_cluster(1, tls=True, objects={"places": Semaphore})
    cluster.start()
    return {
        "PAXOS_RSM_ENDPOINTS": ",".join(cluster.endpoints),
        "PAXOS_RSM_CACERT": str(cluster.certificates / "ca.crt"),
    }


@pytest.mark.parametrize(
    "arguments",
    [
        "everything_from_before",
        "everything_from_before, no hooks",
        "everything_from_before, gevent",
        "child_only_exits",
        "child_only_exits, no hooks",
        "during_calls",
        "during_calls, gevent",
        "objects_and_recipes",
        "objects_and_recipes, no hooks",
        "pool",
        "asynchronous",
        "asynchronous, no hooks",
    ],
)
def test_the_child_reconnects_and_leaves_the_parent_alone(variables, arguments):
    """``arguments`` names a scenario of forking_program.py, which has the assertions, and a variant."""
    if "gevent" in arguments:
        pytest.importorskip("gevent", exc_type=ImportError)
    program = [
        sys.executable,
        "-W",
        "ignore::DeprecationWarning",
        "-m",
        "tests.integration.client.forking_program",
    ]
    done = subprocess.run(
        [*program, *arguments.split(", ")],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
        env=dict(os.environ) | variables,
    )
    assert (done.returncode, done.stderr) == (0, ""), done.stderr
