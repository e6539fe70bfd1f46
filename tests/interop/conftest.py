"""Our server for foreign clients. ``make test-interop`` runs these tests; ``make test`` needs none of the programs.

The end of a run lists every program that could not be run, and why.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import NamedTuple

import pytest
import pytest_asyncio

from paxos_rsm.net.builtin.rpc_server import RpcServer
from tests.conftest import MEASURED
from tests.interop.our_server import calls_of
from tests.interop.processes import Ended, run
from tests.interop.programs import (
    GRPCIO_NEW,
    GRPCIO_OLD,
    Unavailable,
    command,
    go_client,
    grpcio,
    node_modules,
)
from tests.interop.service import TestService
from tests.support.certificates import Authority

FOLDER = Path(__file__).resolve().parent
TIMEOUT_S = 400


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Gives these tests more time, because they start processes and may install programs."""
    for item in items:
        if FOLDER in item.path.parents and item.get_closest_marker("timeout") is None:
            item.add_marker(pytest.mark.timeout(TIMEOUT_S))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> object:
    """Skips a test if its program is not available."""
    try:
        return (yield)
    except Unavailable as reason:
        pytest.skip(str(reason))


pytest_runtest_setup = pytest_runtest_call
"""Fixtures need programs, too."""


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Lists every program that was not run."""
    skipped = {
        f"{report.nodeid.rpartition('::')[2]}: {report.longrepr[2]}"
        for report in terminalreporter.getreports("skipped")
        if isinstance(report.longrepr, tuple) and "tests/interop/" in report.nodeid
    }
    if skipped:
        terminalreporter.section("NOT RUN: nothing has been shown about these", sep="!", red=True, bold=True)
        terminalreporter.write_line("\n".join(sorted(skipped)))


@pytest.fixture
def tell(record_property: Callable[[str, object], None]) -> Callable[[str], None]:
    """Prints a line at the end of the run."""
    return lambda line: record_property(MEASURED, line)


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    """Signs the certificate of our server, for 127.0.0.1 and localhost."""
    return Authority(tmp_path / "certificates")


class Ours(NamedTuple):
    """Our server, with the test service."""

    service: TestService
    port: int
    tls_port: int


CLIENTS = (f"grpcio-{GRPCIO_NEW}", f"grpcio-{GRPCIO_OLD}", "grpc-go", "grpc-js")


async def run_client(client: str, *arguments: str) -> Ended:
    """Runs a client of another implementation. Returns a line for each failed case. Raises Unavailable."""
    if client == "grpc-go":
        return await run(go_client(), *arguments)
    if client == "grpc-js":
        environment = {"NODE_PATH": str(node_modules())}
        return await run(command("node"), "tests/interop/client.js", *arguments, environment=environment)
    python = grpcio(client.removeprefix("grpcio-"))
    return await run(python, "-m", "tests.interop.grpcio_client", *arguments)


@pytest_asyncio.fixture
async def ours(authority: Authority) -> AsyncIterator[Ours]:
    """Our server, with one port without TLS and one with TLS. As in the product, the latter also offers HTTP/1.1."""
    service = TestService()
    server = RpcServer(calls_of(service), fallback=asyncio.Protocol)
    port = server.add_port("127.0.0.1:0")
    tls, files = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH), authority.server()
    tls.load_cert_chain(str(files.cert_file), str(files.key_file))
    tls_port = server.add_port("127.0.0.1:0", tls)
    await server.start()
    yield Ours(service, port, tls_port)
    await server.stop(None)
