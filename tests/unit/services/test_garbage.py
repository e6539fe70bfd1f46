"""A member frees the reference cycles of its methods, but never beside a running one."""

import asyncio
import gc
import weakref

import pytest

from paxos_rsm.services.unreplicated.garbage import YOUNG_OBJECTS_MAX, IdleCollector


class Download:
    def __init__(self):
        self.itself = self


@pytest.fixture(autouse=True)
def _no_other_collections():
    thresholds = gc.get_threshold()
    gc.disable()
    gc.collect()
    yield
    gc.set_threshold(*thresholds)
    gc.enable()


def leave_garbage():
    downloads = [Download() for _ in range(2 * YOUNG_OBJECTS_MAX)]
    return weakref.ref(downloads[0])


@pytest.mark.slow
async def test_garbage_is_freed_when_the_last_thread_has_ended():
    collector = IdleCollector()
    collector.enable()
    collector.thread_started()
    collector.thread_started()
    download = leave_garbage()
    collector.thread_ended()
    await asyncio.sleep(0)
    assert download() is not None
    collector.thread_ended()
    await asyncio.sleep(0)
    assert download() is None


@pytest.mark.slow
async def test_a_method_that_begins_meanwhile_postpones_the_collection():
    collector = IdleCollector()
    collector.enable()
    collector.thread_started()
    download = leave_garbage()
    collector.thread_ended()
    collector.thread_started()
    await asyncio.sleep(0)
    assert download() is not None


async def test_an_embedded_server_leaves_collections_to_its_program():
    collector = IdleCollector()
    collector.thread_started()
    download = leave_garbage()
    collector.thread_ended()
    await asyncio.sleep(0)
    assert download() is not None
