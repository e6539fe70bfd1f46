"""Clients of other implementations with our server: all cases, with and without TLS, and behind proxies."""

from pathlib import Path

import pytest

from tests.interop.conftest import CLIENTS, Ours, run_client
from tests.interop.processes import Ended
from tests.interop.proxies import PROXIES, proxy_to
from tests.support.certificates import Authority


async def check(ended: Ended, ours: Ours) -> None:
    """Checks that every case has passed and that no call is left at the server."""
    assert not ended.output
    assert ended.code == 0
    await ours.service.until(lambda service: not service.running)
    # Clients give up every call that sleeps. Some of those end before their handler starts, so the count varies.
    assert not ours.service.finished_sleeps, "calls that the client gave up went on at the server"
    assert ours.service.cancelled


@pytest.mark.parametrize("client", CLIENTS)
async def test_every_case(client: str, ours: Ours) -> None:
    await check(await run_client(client, f"127.0.0.1:{ours.port}"), ours)


@pytest.mark.parametrize("client", CLIENTS)
async def test_every_case_with_tls(client: str, ours: Ours, authority: Authority) -> None:
    await check(await run_client(client, "--ca", str(authority.file), f"localhost:{ours.tls_port}"), ours)


@pytest.mark.parametrize("proxy", PROXIES)
@pytest.mark.parametrize("client", CLIENTS)
async def test_every_case_behind_a_proxy(
    client: str, proxy: str, ours: Ours, authority: Authority, tmp_path: Path
) -> None:
    """The proxy connects with TLS."""
    async with proxy_to(proxy, ours.tls_port, authority.file, tmp_path) as port:
        await check(await run_client(client, f"127.0.0.1:{port}"), ours)
