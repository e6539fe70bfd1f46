"""Tells the exceptions that every member raises for a step from those that one host may raise alone.

The first kind fails only the call. The second kind stops the member, because its peers may have executed the step.
"""

import errno
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dis import opmap
from typing import TypeVar

from paxos_rsm.machines.user_code.programs.libraries import INSTALLATION, STANDARD_LIBRARY
from paxos_rsm.util.running import RUNNING

T = TypeVar("T")

HOST_ERRORS: tuple[type[Exception], ...] = (MemoryError, OSError, RecursionError, ImportError)
"""The default of ``fatal_errors``."""
BAD_ZONE_ERRNOS = (errno.ENAMETOOLONG, errno.EISDIR, errno.ENOTDIR)
"""What ``ZoneInfo`` raises for names such as "America". Other bad names give a KeyError."""


def is_fatal(fatal_errors: tuple[type[Exception], ...], error: Exception) -> bool:
    """A class with its own ``fatal_errors`` gets exactly those."""
    if not isinstance(error, fatal_errors):
        return False
    if fatal_errors is not HOST_ERRORS:
        return True
    return any(map(_may_be_local, _with_causes(error)))  # libraries wrap the errors of sockets


def _may_be_local(error: BaseException) -> bool:
    if not isinstance(error, OSError):
        return isinstance(error, HOST_ERRORS)
    if error.errno == errno.EOVERFLOW:  # a timestamp out of range
        return False
    if error.errno in BAD_ZONE_ERRNOS and "zoneinfo" in str(error.filename):
        return False
    if isinstance(error.errno, int):
        return True
    # A socket's timeout and a missing shared library have no errno either.
    return type(error) in (OSError, TimeoutError) and not _is_raised_outside_python(error)


def _with_causes(error: BaseException) -> list[BaseException]:
    errors = [error]
    for each in errors:  # this also visits what the loop appends
        errors += [cause for cause in (each.__cause__, each.__context__) if cause and cause not in errors]
    return errors


def _is_raised_outside_python(error: BaseException) -> bool:
    """Whether the error comes from a ``raise`` statement that is not in the standard library."""
    last = error.__traceback__
    while last is not None and last.tb_next is not None:
        last = last.tb_next
    if last is None or last.tb_frame.f_code.co_code[last.tb_lasti] != opmap["RAISE_VARARGS"]:
        return False
    path = last.tb_frame.f_code.co_filename  # the user's module may have the name of one of Python's
    return re.match(INSTALLATION, path) is not None or not path.startswith((STANDARD_LIBRARY, "<frozen "))


def on_new_stack(function: Callable[[], T]) -> T:
    """Calls a function as a part of the present step, but with more free stack than any event loop has."""
    step_ms, terms_format = RUNNING.step_ms, RUNNING.format

    def call() -> T:
        RUNNING.step_ms, RUNNING.format = step_ms, terms_format
        return function()

    with ThreadPoolExecutor(1, "new-stack") as thread:
        return thread.submit(copy_context().run, call).result()
