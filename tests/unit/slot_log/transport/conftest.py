import asyncio
import logging

import pytest

from tests.unit.slot_log.transport.helpers import MADE, PORTS, close, until


@pytest.fixture(autouse=True)
async def nothing_is_left(caplog):
    """Closes every peer. Then checks for leftover tasks, exceptions, and warnings of asyncio."""
    MADE.clear()
    before = asyncio.all_tasks()
    yield
    await close(*MADE)
    PORTS.close()
    assert not [error for peer in MADE for error in peer.failed]
    try:
        await until(lambda: asyncio.all_tasks() <= before | {asyncio.current_task()})
    except TimeoutError:
        pytest.fail(f"tasks are left: {asyncio.all_tasks() - before}")
    complaints = [
        record.getMessage()
        for record in caplog.get_records("call")
        if record.name.startswith("asyncio") and record.levelno >= logging.WARNING
    ]
    assert not complaints
