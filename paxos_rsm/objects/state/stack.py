"""Lets deep calls succeed, whatever the caller's depth, the recursion limit and the version of Python.

Python's recursion limit counts the caller's frames, too, and each version counts C code in another way. So a
RecursionError says nothing about a command. Calls first run in place, which costs nothing. A call that overflows there
is repeated on a thread with a dedicated stack, while the caller waits. No signal handler runs on that thread.
"""

import gc
import os
import sys
from _thread import allocate_lock, get_ident, get_native_id, stack_size, start_new_thread
from collections.abc import Callable
from contextvars import copy_context
from queue import SimpleQueue
from typing import Any, ClassVar, TypeVar, TypeVarTuple

T = TypeVar("T")
Ts = TypeVarTuple("Ts")

CALLS_MAX = 10_000
"""Depth of calls that a command can reach, unless it catches the RecursionError of its first run."""
LARGE_STACK_LEVELS = 10 * CALLS_MAX
"""Levels of recursion on the large stack. Most are for the frames of libraries, and for C code."""
LARGE_STACK_BYTES = (255 if sys.platform == "win32" else 512) << 20
"""Address space of the large stack. Only the pages in use take memory. Windows allows less than 256 MiB."""
INTERRUPTED_WAIT_S = 10
"""Seconds that an exception of a signal handler waits for the running call."""


class Stack:
    """A thread with a dedicated stack, which runs calls for other threads. It starts with the first call."""

    _one_at_a_time = allocate_lock()
    """Held during a call on any stack, because the recursion limit belongs to the whole process."""
    threads: ClassVar[set[int]] = set()

    def __init__(self, size_bytes: int, extra_levels: int) -> None:
        """``extra_levels``: levels of recursion in addition to Python's limit."""
        self._size_bytes = size_bytes
        self._extra_levels = extra_levels
        self.uses = 0
        """Counts the beginnings and ends of calls. While it is odd, Python's limit may be raised for all threads."""
        self._limit, self._was_gc_enabled = 0, False
        """The application's recursion limit and garbage collection, during a call."""
        self._forget_thread()
        if hasattr(os, "register_at_fork"):  # Windows has no forks
            os.register_at_fork(after_in_child=self._forget_thread)

    def _forget_thread(self) -> None:
        """Resets to the state without a thread: at creation, and in a forked child, which inherits no threads."""
        Stack._one_at_a_time = allocate_lock()
        self._jobs: SimpleQueue[Callable[[], None]] | None = None
        Stack.threads.discard(getattr(self, "thread", 0))
        self.thread = 0
        self.uses += self.uses % 2  # no call is running

    def run(self, function: Callable[[*Ts], T], *arguments: *Ts) -> T:
        """Returns the result of a call on this stack, or raises its exception.

        If a signal handler raises meanwhile, this first waits up to ``INTERRUPTED_WAIT_S`` for the call to end.
        """
        if is_on_dedicated_stack():
            return function(*arguments)
        results: list[T] = []
        errors: list[BaseException] = []
        context, done = copy_context(), allocate_lock()

        def job() -> None:
            try:
                with Stack._one_at_a_time, self:
                    results.append(context.run(function, *arguments))
            except BaseException as error:
                errors.append(error)
            done.release()

        jobs = self._jobs or self._start()
        done.acquire()
        try:
            jobs.put(job)
            done.acquire()  # blocks until the job releases the lock
        except BaseException:
            if not (results or errors):  # interrupted while the job has not ended
                done.acquire(timeout=INTERRUPTED_WAIT_S)
            raise
        if errors:
            raise errors.pop()
        return results[0]

    def _start(self) -> SimpleQueue[Callable[[], None]]:
        """Starts the thread, unless another caller has done so. Returns its queue of jobs."""
        with Stack._one_at_a_time:
            if self._jobs is None:
                jobs = SimpleQueue[Callable[[], None]]()
                before = stack_size(self._size_bytes)
                try:
                    # Not `threading`, which simulated worlds replace.
                    self.thread = start_new_thread(self._serve, (jobs, get_native_id()))
                    Stack.threads.add(self.thread)
                except RecursionError:
                    raise
                except RuntimeError as error:
                    raise MemoryError(f"a thread for deep calls could not be started: {error}") from None
                finally:
                    stack_size(before)
                self._jobs = jobs
            return self._jobs

    def _serve(self, jobs: SimpleQueue[Callable[[], None]], caller: int) -> None:
        """The main function of the thread. ``caller`` is the native id of the thread that started it."""
        # Python 3.14 measures the stack instead of counting. Under gevent, this is a greenlet on the caller's stack.
        if self._extra_levels and sys.version_info < (3, 14) and get_native_id() != caller:
            _add_levels(self._extra_levels)
        while True:
            jobs.get()()

    def __enter__(self) -> None:
        """Raises the recursion limit and disables the garbage collector for one call."""
        self._limit, self._was_gc_enabled = sys.getrecursionlimit(), gc.isenabled()
        self.uses += 1
        gc.disable()  # finalizers of the application must not add to the depth
        if self._extra_levels > self._limit and sys.version_info >= (3, 12):
            sys.setrecursionlimit(self._extra_levels)

    def __exit__(self, *_: object) -> None:
        """Restores the application's recursion limit and garbage collection after a call."""
        if sys.getrecursionlimit() == self._extra_levels:
            sys.setrecursionlimit(self._limit)
        if self._was_gc_enabled:
            gc.enable()
        self.uses += 1


def _add_levels(count: int) -> None:
    """Lowers this thread's recursion counter, so that C code can recurse deeper. In 3.11, Python code can, too."""
    import ctypes  # few servers ever need it

    leave = ctypes.PYFUNCTYPE(None)(("Py_LeaveRecursiveCall", ctypes.pythonapi))
    for _ in range(count):
        leave()


LARGE_STACK = Stack(LARGE_STACK_BYTES, LARGE_STACK_LEVELS)


def is_on_dedicated_stack() -> bool:
    """Whether the caller already runs on a :class:`Stack`, so that a RecursionError is final."""
    return get_ident() in Stack.threads


def retry_on_overflow(function: Callable[[*Ts], T], *arguments: *Ts) -> T:
    """Calls a repeatable function, such as an encoder. After a RecursionError, calls it again on the large stack."""
    try:
        return function(*arguments)
    except RecursionError:
        if is_on_dedicated_stack():
            raise
    return LARGE_STACK.run(function, *arguments)


def retrying_on_overflow(function: Callable[[Any], T]) -> Callable[[Any], T]:
    """Wraps a function of one argument in :func:`retry_on_overflow`."""
    return lambda value: retry_on_overflow(function, value)
