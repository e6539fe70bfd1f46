"""A native method with an unknown token waits for a read index, as long as etcd's methods do.

``enable_auth`` switches access control on.

``stage`` is a running server in simulated time. ``stage.hold()`` delays decisions and read confirmations until
``stage.release()``.
"""

import asyncio

import pytest

from paxos_rsm.net.builtin.codes import StatusCode
from tests.stage import simulated
from tests.unit.server.fakes import enable_auth

pytestmark = [simulated, pytest.mark.parametrize("method", ["Admin/Overview", "Maintenance/Status"])]


async def test_an_unknown_token_times_out_if_no_read_is_confirmed(stage, method):
    enable_auth(stage.machine)
    stage.hold()
    code, details = await stage.refused(method, token="unknown", timeout_s=60)
    assert code == StatusCode.UNAVAILABLE
    assert "request timed out" in details


async def test_an_unknown_token_outlasts_a_short_election(stage, method):
    enable_auth(stage.machine)
    await stage.set_leader(False)
    await asyncio.sleep(5)
    refusing = asyncio.create_task(stage.refused(method, token="unknown"))
    await asyncio.sleep(stage.config.tuning.election_timeout_ms / 1000)
    await stage.set_leader(True)
    code, _ = await refusing
    assert code == StatusCode.UNAUTHENTICATED


async def test_an_unknown_token_is_refused_in_etcds_words_without_a_leader(stage, method):
    enable_auth(stage.machine)
    await stage.set_leader(False)
    code, details = await stage.refused(method, token="unknown")
    assert code == StatusCode.UNAVAILABLE
    assert "etcdserver: no leader" in details
