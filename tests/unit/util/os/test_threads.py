import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm.util.os.threads import in_thread


async def test_the_event_loop_does_the_work_only_after_the_pool_has_shut_down():
    with ThreadPoolExecutor(1) as pool:
        assert await in_thread(threading.get_ident, pool) != threading.get_ident()
    assert await in_thread(threading.get_ident, pool) == threading.get_ident()
    failed = in_thread(lambda: 1 / 0, pool)
    with pytest.raises(ZeroDivisionError):
        await failed
