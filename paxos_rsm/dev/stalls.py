"""Says where a call hangs. The worker's event loop is blocked then, so another thread has to look."""

import sys
import threading
import time
import traceback
from typing import NoReturn

from paxos_rsm.dev.machine import DevMachine
from paxos_rsm.dev.terminal import NOT_USERS_FILES, say

STALL_S = 2.0
"""Seconds between two checks. A call that is running at both is reported."""


def report_stalls(machine: DevMachine) -> NoReturn:
    """Prints the user's frames once for each call that takes long, unless a debugger has paused it."""
    seen, reported = machine.running, None
    while True:
        time.sleep(STALL_S)
        before, seen = seen, machine.running
        if seen is not None and seen is before and seen is not reported:
            reported, frame = seen, sys._current_frames()[threading.main_thread().ident or 0]  # noqa: SLF001
            stack = [
                each
                for each in traceback.extract_stack(frame)
                if not each.filename.startswith(NOT_USERS_FILES)
            ]
            if not any(each.filename.endswith(("/bdb.py", "/pydevd.py")) for each in stack):
                lines = "".join(traceback.format_list(stack)).splitlines()
                say(
                    f"warning: {seen[0]} is still running, and blocks all other calls. Fix it, and save",
                    *lines,
                )
