"""CPython's own tests of ``threading.Lock`` and ``threading.BoundedSemaphore``, on our locks and semaphores.

The adapters translate arguments and errors, and exclude nobody themselves. These tests do not apply:

``test_repr``, ``test_locked_repr``  They check the text of CPython's ``repr``.
``test_at_fork_reinit``              It calls a private method of CPython's locks.
``test_reacquire`` (lock)            A holder that acquires again gets an error here, and does not wait for itself.
``test_state_after_timeout`` (lock)  The same.
``test_acquire_timeout``             It gives a free semaphore 5 ms, in which a cluster may not commit.
``SemaphoreTests``                   Only a holder can release, so our semaphore is a bounded one.
``RLockTests``                       Our locks are not reentrant.
"""

import itertools
import sys
import threading
from collections import deque

import pytest

from paxos_rsm import Busy, Client
from paxos_rsm.testing import LocalCluster

lock_tests = pytest.importorskip(
    "test.lock_tests", reason="this Python was installed without its test package"
)

NAMES = map("cpython/{}".format, itertools.count())


def acquired(lock, blocking, timeout_s):
    if not blocking:
        if timeout_s is not None:
            raise ValueError("a call that does not block has no timeout")
        return lock.try_acquire()
    try:
        lock.acquire(timeout_s=timeout_s)
    except Busy:
        return False
    return True


class LockAdapter:
    """All threads share one lock object."""

    def __init__(self, kv):
        self._lock = kv.lock(next(NAMES))
        self.release = self._lock.release

    def acquire(self, blocking=True, timeout=-1):
        if timeout < 0 and timeout != -1:
            raise ValueError("negative timeout")
        if timeout > threading.TIMEOUT_MAX:
            raise OverflowError("timeout is too large")
        return acquired(self._lock, blocking, None if timeout == -1 else timeout)

    def __enter__(self):
        self._lock.__enter__()

    def __exit__(self, *raised):
        self._lock.__exit__(*raised)


class SemaphoreAdapter:
    """Each permit has its own object, because CPython's tests take several permits in one thread."""

    def __init__(self, kv, value=1):
        name = next(NAMES)
        self._new = lambda: kv.semaphore(name, value)
        self._unused = self._new()
        self._permits = deque()

    def acquire(self, blocking=True, timeout=None):
        if is_acquired := acquired(permit := self._new(), blocking, timeout):
            self._permits.append(permit)
        return is_acquired

    def release(self, n=1):
        for _ in range(n):
            (self._permits.popleft() if self._permits else self._unused).release()

    __enter__ = acquire

    def __exit__(self, *_):
        self.release()


@pytest.fixture(scope="module")
def kv():
    with LocalCluster(1) as cluster, Client(cluster.endpoints, timeout_s=60) as client:
        client.put("starts", "the thread, which CPython's tests would count as a leak")
        yield client


@pytest.fixture(autouse=True)
def _adapters(request, kv):
    request.cls.locktype = staticmethod(lambda: LockAdapter(kv))
    request.cls.semtype = staticmethod(lambda value=1: SemaphoreAdapter(kv, value))


class TestLock(lock_tests.LockTests):
    test_repr = test_locked_repr = test_at_fork_reinit = test_reacquire = test_state_after_timeout = None
    # Early releases of Python 3.11 count the records that threading.current_thread() keeps for foreign threads.
    if sys.version_info < (3, 11, 7):
        test_thread_leak = None


class TestSemaphore(lock_tests.BoundedSemaphoreTests):
    test_repr = test_acquire_timeout = None
