"""Drops the log records of one thread for a while, whichever loggers and handlers the program has."""

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

BELOW_EVERY_LEVEL = logging.NOTSET - 1


class _ThreadState(threading.local):
    is_muted = False


_THREAD = _ThreadState()


class _MutingFactory:
    """A record factory. ``logging.disable`` would also drop the records of other threads."""

    def __init__(self, make_record: Callable[..., logging.LogRecord]) -> None:
        self._make_record = make_record

    def __call__(self, *arguments: Any, **options: Any) -> logging.LogRecord:
        record = self._make_record(*arguments, **options)
        if _THREAD.is_muted:
            record.levelno = BELOW_EVERY_LEVEL  # no handler takes it
        return record


@contextmanager
def muted_logs() -> Iterator[None]:
    """Drops what this thread logs in the block."""
    make_record = logging.getLogRecordFactory()
    if not isinstance(make_record, _MutingFactory):
        logging.setLogRecordFactory(_MutingFactory(make_record))
    was_muted = _THREAD.is_muted
    _THREAD.is_muted = True
    try:
        yield
    finally:
        _THREAD.is_muted = was_muted
