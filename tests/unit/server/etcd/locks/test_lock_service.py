"""The answers of the Lock service."""

from tests.stage import simulated
from tests.unit.store.locking.contenders import (
    keys,
    lock,
    queue,
    stored,
    unlock,
)

pytestmark = simulated


async def test_a_free_lock_is_held_by_a_key_of_the_lease_and_the_header_has_its_token(stage):
    response = await lock(stage, 0xABC)
    (kv,) = stored(stage)
    assert (response.key, kv.key, kv.value, kv.lease) == (b"l/abc", b"l/abc", b"", 0xABC)
    assert response.header.revision == kv.create_revision
    assert response.header.cluster_id == stage.config.cluster_id
    assert (await unlock(stage, 0xABC)).header.revision == kv.create_revision + 1
    assert not keys(stage)


async def test_a_caller_without_a_lease_gets_one_of_sixty_seconds(stage):
    response = await stage.call("Lock/Lock name: 'l'")
    (lease,) = stage.machine.leases()
    assert (response.key, lease.ttl_s) == (b"l/%x" % lease.id, 60)


async def test_after_a_wait_the_header_has_the_present_revision(stage):
    _, second = await queue(stage, 1, 2)
    unlocked = await unlock(stage, 1)
    assert (await second).header.revision == unlocked.header.revision
