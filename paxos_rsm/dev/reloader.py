"""The first process of ``paxos-rsm dev``. It watches the working directory, and replaces the worker after each save."""

import os
import signal
import socket
import subprocess
import termios
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from importlib.util import cache_from_source
from pathlib import Path
from typing import NoReturn

from paxos_rsm.dev.stubs import renew_stubs
from paxos_rsm.util.interpreter import module_command
from paxos_rsm.wire.bind import bind

POLL_S = 0.1
NOT_WATCHED = "__pycache__", "node_modules", "site-packages"


class _DevWorker:
    """A process that imports the server at once, and the user's code only after :meth:`serve`."""

    def __init__(self, machine: str, directory: Path) -> None:
        self._control, theirs = socket.socketpair()
        with theirs:
            self.process = subprocess.Popen(
                [*module_command("paxos_rsm.dev.worker"), machine, directory, str(theirs.fileno())],
                pass_fds=[theirs.fileno()],
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_IGN),  # Ctrl-C during its imports
            )

    def serve(self, listener: socket.socket) -> None:
        with suppress(OSError):  # it has ended, which the next poll reports
            socket.send_fds(self._control, [b"!"], [listener.fileno()])

    def close(self) -> None:
        self.process.kill()  # it may hang in a method, or wait in a debugger
        self.process.wait()
        self._control.close()


class PortUnavailable(Exception):
    """The port for clients cannot be bound."""


def listen(port: int) -> socket.socket:
    try:
        return bind(f"127.0.0.1:{port}")[0]
    except OSError as error:
        raise PortUnavailable(
            f"cannot listen on port {port}: {error.strerror}. Free it, or use --port"
        ) from None


def reload_forever(machine: str, directory: Path, listener: socket.socket) -> NoReturn:
    """Owns ``listener``, so that calls wait during a reload. Only an exception, such as Ctrl-C, ends this."""
    port, sources, saved = listener.getsockname()[1], _sources(), set[Path]()
    spare = _DevWorker(machine, directory)
    try:
        while True:
            generated = list(renew_stubs(sources, saved, directory / "stubs"))
            if generated:
                print(f"generated {', '.join(map(str, generated))}")
            sources |= {each: each.stat().st_mtime_ns for each in generated if each.suffix == ".py"}
            for path in (*saved, *generated):  # Python's own check misses a second save within a second
                Path(cache_from_source(str(path))).unlink(missing_ok=True)
            with _restoring_terminal(), closing(spare) as worker:
                worker.serve(listener)
                spare = _DevWorker(machine, directory)
                before, sources = sources, _wait_for_save(sources, worker, listener)
            saved = {path for path, _ in before.items() ^ sources.items()}
            listener = listener if listener.fileno() >= 0 else listen(port)
            print(f"\nreloading after a change of {', '.join(sorted(map(str, saved))[:3])}")
    finally:
        spare.close()
        listener.close()


@contextmanager
def _restoring_terminal() -> Iterator[None]:
    """A debugger that is killed at its prompt leaves the terminal without echo."""
    mode = termios.tcgetattr(0) if os.isatty(0) else None
    try:
        yield
    finally:
        with suppress(OSError, termios.error):
            if mode and os.tcgetpgrp(0) == os.getpgrp():
                termios.tcsetattr(0, termios.TCSANOW, mode)


def _wait_for_save(sources: dict[Path, int], worker: _DevWorker, listener: socket.socket) -> dict[Path, int]:
    """Returns the sources once they have changed, and then stayed the same for one poll."""
    latest = sources
    while True:
        if listener.fileno() >= 0 and (code := worker.process.poll()) is not None:
            listener.close()  # or calls would hang now, and run long after their callers have given up
            print(
                f"{signal.strsignal(-code)}; " if code < 0 else "",
                "waiting for your next save; until then, calls are refused",
                sep="",
            )
        began = time.monotonic()
        previous, latest = latest, _sources()
        if sources != latest == previous:
            return latest
        time.sleep(max(POLL_S, 5 * (time.monotonic() - began)))


def _sources() -> dict[Path, int]:
    """Returns the time of the last change of each watched file."""
    found = {}
    for folder, folders, names in os.walk("."):
        if folder != "." and ("pyvenv.cfg" in names or "conda-meta" in folders):
            folders.clear()
            continue
        folders[:] = [each for each in folders if each[0] != "." and each not in NOT_WATCHED]
        for name in names:
            if name.endswith((".py", ".proto")) and name[0] != ".":
                with suppress(OSError):  # an editor is replacing it
                    found[Path(folder, name)] = os.stat(f"{folder}/{name}").st_mtime_ns
    return found
