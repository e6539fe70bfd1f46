"""Reduces tracebacks to the frames that the user can change."""

import asyncio
import importlib
from collections.abc import Iterable
from pathlib import Path
from traceback import FrameSummary, TracebackException

PACKAGE_FOLDER = Path(__file__).parents[1]
NOT_USERS_FILES = (f"{PACKAGE_FOLDER}/", *asyncio.__path__, *importlib.__path__, "<frozen ")
"""The beginnings of the file names of this package, of its event loop, and of Python's import system."""


def users_frames(frames: Iterable[FrameSummary]) -> list[FrameSummary]:
    return [frame for frame in frames if not frame.filename.startswith(NOT_USERS_FILES)]


def users_traceback(error: BaseException) -> list[str]:
    """Returns the lines of the traceback of an error and of its causes, with only the user's frames."""
    report = TracebackException.from_exception(error)
    link: TracebackException | None = report
    while link is not None:
        link.stack[:] = users_frames(link.stack)
        link = link.__cause__ or link.__context__
    return "".join(report.format()).rstrip().split("\n")
