"""The tests of released clients of etcd, and of programs that use them, with our servers in place of etcd."""

import os
import re
import subprocess
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.interop.programs import command, released_suite

PROGRAM = Path(__file__).with_name("released_suite.py")
ETCD3 = "etcd3:client,etcd3:Etcd3Client.__init__"


class Suite(NamedTuple):
    """The tests of a release, and how they end."""

    package: str
    version: str
    needed: tuple[str, ...]
    arguments: tuple[str, ...]
    outcomes: dict[str, int]
    constructors: str = ""
    """What connects to etcd's port by default."""


SUITES = (
    Suite(
        "etcd3",
        "0.12.0",
        ("protobuf<3.21", "hypothesis==5.6.0", "mock", "tenacity==6.1.0"),
        ("tests", "-o", "pythonpath=etcd3"),  # one of its tests imports etcd3.etcdrpc as etcdrpc
        {"passed": 82},
        ETCD3,
    ),
    Suite(
        "aetcd",
        "1.0.0",
        ("pytest-asyncio", "pytest-cov", "pytest-mock"),
        ("tests", "--with-cluster", "-o", "asyncio_mode=auto"),
        {"passed": 93},
        "aetcd:Client.__init__",
    ),
    Suite("etcd3gw", "2.8.0", ("oslotest",), ("etcd3gw",), {"passed": 39}),
    Suite(
        "tooz",
        "9.2.0",
        ("tooz[etcd3gw,ipc,memcached,redis]", "fixtures", "pytest-xdist", "testtools"),
        ("tooz/tests/test_coordination.py", "-n", "6"),  # they wait most of the time
        {"passed": 65, "skipped": 18},  # the driver for etcd lacks elections, shared locks and more
    ),
    Suite(
        "APScheduler",
        "3.11.3",
        ("APScheduler[etcd]", "pytz"),
        ("tests/test_jobstores.py", "-k", "etcd"),
        {"passed": 51},
        ETCD3,
    ),
)


def programs(folder, cluster):
    """Returns a search path for the suites, which run ``etcdctl``, and look for two servers that they pause."""
    (folder / "etcdctl").symlink_to(command("etcdctl"))
    pgrep = folder / "pgrep"
    pgrep.write_text("".join(["#!/bin/sh\n", *(f"echo {server.pid}\n" for server in list(cluster)[1:])]))
    pgrep.chmod(0o755)
    return os.pathsep.join([str(folder), os.environ["PATH"]])


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("suite", SUITES, ids=lambda suite: suite.package)
def test_the_suite_of_a_released_client_has_the_expected_outcomes(suite, tmp_path):
    python, source = released_suite(suite.package, suite.version, *suite.needed)
    with closing(LocalCluster(3, options={"bcrypt-cost": 4})) as cluster:
        for server in cluster:  # the names that the suites expect
            server.flags = [re.sub(r"(^|,)n(?=\d)", r"\1pifpaf", flag) for flag in server.flags]
        cluster.start(wait=False)
        cluster.client().get("a leader answers")
        port = next(iter(cluster)).client_port
        url = f"http://127.0.0.1:{port}"
        # aetcd passes --endpoints to etcdctl, which refuses that flag while ETCDCTL_ENDPOINTS is set.
        address = "TEST_ETCD_HTTP_URL" if suite.package == "aetcd" else "ETCDCTL_ENDPOINTS"
        ended = subprocess.run(
            [python, "-P", PROGRAM, str(port), suite.constructors, "-q", "-c", "setup.cfg", *suite.arguments],
            cwd=source,
            env={
                **os.environ,
                "PATH": programs(tmp_path, cluster),
                address: url,
                "TEST_ETCD_VERSION": "v3.5",
                "TOOZ_TEST_ETCD_PORT": str(port),
                "TOOZ_TEST_HTTP_URL": url,
                "TOOZ_TEST_URL": f"etcd3+{url}",
            },
            capture_output=True,
            text=True,
            check=False,
        )
    summary = re.findall(r"(\d+) (passed|failed|skipped|errors?)\b", (ended.stdout.splitlines() or [""])[-1])
    assert {outcome: int(count) for count, outcome in summary} == suite.outcomes, ended.stdout + ended.stderr
