"""Our channel with servers of other implementations, and with our own server behind proxies."""

import ssl
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.interop.cases import CASES, run_cases
from tests.interop.conftest import Ours
from tests.interop.processes import running
from tests.interop.programs import GRPCIO_NEW, GRPCIO_OLD, grpcio
from tests.interop.proxies import PROXIES, proxy_to
from tests.interop.wire_client import WireClient
from tests.support.certificates import Authority


async def failures(port: int, tls: ssl.SSLContext | None = None) -> Sequence[str]:
    """Runs all cases. Returns a line for each failure."""
    async with WireClient(f"{'localhost' if tls else '127.0.0.1'}:{port}", tls) as client:
        return await run_cases(client, list(CASES))


@pytest.mark.parametrize("way", ["plain", "tls"])
@pytest.mark.parametrize("version", [GRPCIO_NEW, GRPCIO_OLD])
async def test_our_channel_passes_all_cases_against_a_grpcio_server(
    version: str, way: str, authority: Authority
) -> None:
    tls = way == "tls"
    files = [str(authority.server().cert_file), str(authority.server().key_file)] if tls else []
    async with running(grpcio(version), "-m", "tests.interop.grpcio_server", *files) as server:
        assert server.stdout is not None
        port = int(await server.stdout.readline())
        assert not await failures(port, ssl.create_default_context(cafile=authority.file) if tls else None)


async def test_our_channel_passes_all_cases_against_our_server_with_tls(
    ours: Ours, authority: Authority
) -> None:
    assert not await failures(ours.tls_port, ssl.create_default_context(cafile=authority.file))


@pytest.mark.parametrize("proxy", PROXIES)
async def test_our_channel_passes_all_cases_through_a_proxy(
    proxy: str, ours: Ours, authority: Authority, tmp_path: Path
) -> None:
    async with proxy_to(proxy, ours.tls_port, authority.file, tmp_path) as port:
        assert not await failures(port)
