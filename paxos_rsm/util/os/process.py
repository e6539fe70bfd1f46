"""The start and the end of the process: closed standard streams, exit handlers, and a repeated SIGTERM."""

import atexit
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

EXIT_S = 5.0
"""Seconds that the threads and exit handlers of a user's code get after their server has stopped."""
REPEAT_S = 1.0
"""Seconds within which another SIGTERM is the same request. A launcher forwards the signal that its group got, too."""


def reserve_standard_descriptors() -> None:
    """Opens the null device for those of the descriptors 0 to 2 that are closed.

    Otherwise the next file or socket would get such a number, and with it whatever is written to stdout or stderr.
    """
    for descriptor in range(3):
        try:
            os.fstat(descriptor)
        except OSError:
            with suppress(OSError):  # a sandbox may lack the device
                os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # gets the lowest free number


def open_standard_streams() -> None:
    """Replaces closed standard streams, which Python sets to None, by the null device. For our own processes."""
    reserve_standard_descriptors()
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115


class _LastCalls:
    """An exit handler that makes its calls when it is deleted, which ``atexit`` does after all handlers have run.

    An ordinary handler would run before those that were registered earlier, and they may still need a client.
    """

    def __init__(self, calls: list[Callable[[], object]]) -> None:
        self._calls, self._pid = calls, os.getpid()

    def __call__(self) -> None:
        """Does nothing, because more handlers may follow."""

    def __del__(self, getpid: Callable[[], int] = os.getpid) -> None:
        if self._pid == getpid():
            with ExitStack() as calls:
                for call in self._calls:
                    calls.callback(call)


_last_calls: dict[int, list[Callable[[], object]]] = {}
"""The calls to make at exit. Keyed by process ID, because a forked child inherits its parent's calls."""


def after_exit_handlers(call: Callable[[], object]) -> None:
    """Calls ``call`` once, after all exit handlers of this process, whenever they were registered. Last in, first out.

    An exit handler may call this, too.
    """
    new: list[Callable[[], object]] = []
    calls = _last_calls.setdefault(os.getpid(), new)
    if calls is new:
        atexit.register(_LastCalls(calls))
    if call not in calls:
        calls.append(call)


_worker_calls: set[tuple[int, Callable[[], object]]] = set()


def at_end_of_worker(call: Callable[[], object]) -> None:
    """Calls ``call`` once after the last thread of a forked ``multiprocessing`` worker, which runs no exit handlers."""
    module = sys.modules.get("multiprocessing")
    if module is None or module.parent_process() is None or module.get_start_method(True) == "spawn":
        return
    from multiprocessing.util import Finalize

    def running_threads() -> list[threading.Thread]:
        own = threading.main_thread(), threading.current_thread()
        return [
            each for each in threading.enumerate() if each.is_alive() and not each.daemon and each not in own
        ]

    def join_and_call() -> None:
        while threads := running_threads():
            threads[0].join()
        call()

    def finalize() -> None:
        # Some threads, such as those of a pool, end only after the main thread. So the main thread must not join them.
        if running_threads():
            threading.Thread(target=join_and_call, name="paxos_rsm exit", daemon=False).start()
        else:
            call()

    if (os.getpid(), call) not in _worker_calls:
        _worker_calls.add((os.getpid(), call))
        Finalize(None, finalize, exitpriority=-sys.maxsize)


@contextmanager
def on_sigterm(first: Callable[[], object], again: Callable[[], object] | None = None) -> Iterator[None]:
    """Calls ``first`` from a signal handler at the first SIGTERM in this block. Only for the main thread.

    Further signals are ignored for :data:`REPEAT_S` seconds after the first one, and again after the block. A later
    signal calls ``again``. Without ``again``, or after the block, it ends the process at once.
    """
    first_at: float | None = None

    def handle(number: int, _frame: object) -> None:
        nonlocal first_at
        if first_at is None:
            first_at = time.monotonic()
            atexit.register(signal.signal, number, signal.SIG_IGN)  # Python removes handlers before it ends
            first()
        elif time.monotonic() - first_at < REPEAT_S:
            pass
        elif again is not None:
            again()
        else:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
            os._exit(128 + number)  # the first process of a container survives the signal

    before = signal.signal(signal.SIGTERM, handle)
    try:
        yield
    finally:
        again = None
        if first_at is None:
            signal.signal(signal.SIGTERM, before)
        else:
            first_at = time.monotonic()  # time for the process to end with its own status


def process_name() -> str:
    """Returns the host name and the id of this process."""
    import socket  # a command that needs no connection starts faster without it

    return f"{socket.gethostname()}:{os.getpid()}"


class LimitedExit(SystemExit):
    """Ends a command that has run a user's code in threads. The owner of the process then calls :func:`limit_exit`."""

    def __init__(self, status: int) -> None:
        super().__init__(status)
        self.status = status


def limit_exit(status: int) -> None:
    """Ends this process after ``EXIT_S``, unless it has ended by then.

    Python would wait for the pools and child processes of abandoned work. Exit handlers still get that time.
    """

    def end() -> None:
        try:
            from multiprocessing import active_children  # most exits do not need it

            for child in active_children():
                child.kill()
        finally:
            os._exit(status)

    timer = threading.Timer(EXIT_S, end)
    timer.daemon = True
    with suppress(RuntimeError):  # the server has stopped for a lack of threads
        timer.start()
