"""Limits how often the log repeats a message about a peer, which may be contacted several times a second.

A message is logged when it changes, and again after a while, so that it is also found in a rotated log. If the messages
keep changing, only a few a minute are logged.
"""

import logging
import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Any

from paxos_rsm.util.printable import printable
from paxos_rsm.util.structs import mutable

SUBJECTS_MAX = 1_024
REPEAT_AFTER_S = 300.0
CHANGES_A_MINUTE_MAX = 20


@mutable
class _LastLogged:
    text: str
    at: float
    minute_began: float
    changes: int


class RepeatLog:
    """Logs messages by subject, and drops repeats. Remembers only the latest ``SUBJECTS_MAX`` subjects."""

    def __init__(self, logger: logging.Logger, clock: Callable[[], float] = time.monotonic) -> None:
        self._logger = logger
        self._clock = clock
        self._last: OrderedDict[str, _LastLogged] = OrderedDict()

    def say(self, level: int, subject: str, text: str, fields: Mapping[str, Any] | None = None) -> None:
        """Logs ``text`` with ``fields`` unless it was the last message about ``subject`` a short time ago."""
        now = self._clock()
        full_text = f"{text} {fields}" if fields else text
        last = self._last.get(subject)
        if last is None:
            last = self._last[subject] = _LastLogged("", now, now, 0)
            if len(self._last) > SUBJECTS_MAX:
                self._last.popitem(last=False)
        elif last.text == full_text and now - last.at < REPEAT_AFTER_S:
            return
        self._last.move_to_end(subject)
        if now - last.minute_began >= 60:
            last.minute_began, last.changes = now, 0
        last.changes += 1
        if last.changes > CHANGES_A_MINUTE_MAX:
            return
        last.text, last.at = full_text, now
        self._logger.log(level, "%s", printable(text), extra=fields)
        if last.changes == CHANGES_A_MINUTE_MAX:
            self._logger.warning("this message keeps changing; it is not logged again for a minute")
