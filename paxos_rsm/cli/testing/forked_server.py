"""The process that ``testing/local/fork_server.py`` starts: it imports the server once, and forks each new one."""

import gc
import json
import os
import select
import signal
import socket
import sys

import paxos_rsm.cli.admin.server
import paxos_rsm.cli.app
import paxos_rsm.server.process  # noqa: F401
from paxos_rsm.cli import main
from paxos_rsm.util.structs import compile_constructors

REQUEST_BYTES_MAX = 1 << 16


def serve(control: socket.socket) -> list[str] | None:
    """Forks on request. Returns the arguments in each child, and None in the fork server once its parent has gone."""
    compile_constructors()  # otherwise each server would compile them again
    gc.collect()
    gc.freeze()
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    running: dict[int, int] = {}
    """Pipe for the exit status, by process id."""
    ended: dict[int, int] = {}
    """Process ids of zombies, by the pipe with their exit status. The parent closes the pipe after reading it."""
    poll = select.poll()
    poll.register(control, select.POLLIN)
    poll.register(wakeup_reader, select.POLLIN)
    while True:
        for file, _ in poll.poll():
            if file == wakeup_reader:
                os.read(wakeup_reader, 1024)
            elif file in ended:
                poll.unregister(file)
                os.close(file)
                os.waitpid(ended.pop(file), 0)
            else:
                # The three files are the child's stdin, its output, and the pipe for its exit status.
                request, files, _, _ = socket.recv_fds(control, REQUEST_BYTES_MAX, 3)
                if not request:
                    return None
                pid = os.fork()
                if not pid:  # in the child
                    signal.set_wakeup_fd(-1)
                    for inherited in (
                        control.detach(),
                        wakeup_reader,
                        wakeup_writer,
                        *running.values(),
                        *ended,
                        files[2],
                    ):
                        os.close(inherited)
                    return _become(request, files[0], files[1])
                os.close(files[0])
                os.close(files[1])
                running[pid] = files[2]
                control.send(b"%d" % pid)
        for pid in list(running):
            found = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if found is not None:
                status_pipe = running.pop(pid)
                code = found.si_status if found.si_code == os.CLD_EXITED else -found.si_status
                ended[status_pipe] = pid
                # Even with no events, poll reports that the reader has closed it.
                poll.register(status_pipe, 0)
                try:
                    os.write(status_pipe, b"%d" % code)
                except BrokenPipeError:
                    pass  # the parent does not wait for this process. The next poll reports the closed pipe.


def _become(request: bytes, stdin: int, output: int) -> list[str]:
    """Sets up this child like a process that was started by a command. Returns its arguments."""
    arguments, settings, directory = json.loads(request)
    os.setsid()
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.dup2(stdin, 0)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.close(stdin)
    os.close(output)
    os.chdir(directory)
    os.environ.update(settings)
    if "PAXOS_RSM_SHIM" in settings:
        import ctypes

        ctypes.CDLL(None).paxos_rsm_shim_begin()
    return list(arguments)


if __name__ == "__main__":
    try:
        forked = serve(socket.socket(fileno=int(sys.argv[1])))
    except ConnectionError:  # the parent has ended while it waited for a process id
        forked = None
    if forked is not None:
        sys.argv = ["paxos-rsm", *forked]
        main()
