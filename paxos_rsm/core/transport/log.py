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
class _Said:
    text: str
    at: float
    minute_began: float
    changes: int


class RepeatLog:
    """Invariant: remembers at most ``SUBJECTS_MAX`` subjects, the latest ones."""

    def __init__(self, logger: logging.Logger, clock: Callable[[], float] = time.monotonic) -> None:
        self._logger = logger
        self._clock = clock
        self._said: OrderedDict[str, _Said] = OrderedDict()

    def say(self, level: int, subject: str, text: str, fields: Mapping[str, Any] | None = None) -> None:
        """Logs ``text`` with ``fields`` unless it was the last message about ``subject`` a short time ago."""
        now = self._clock()
        whole = f"{text} {fields}" if fields else text
        said = self._said.get(subject)
        if said is None:
            said = self._said[subject] = _Said("", now, now, 0)
            if len(self._said) > SUBJECTS_MAX:
                self._said.popitem(last=False)
        elif said.text == whole and now - said.at < REPEAT_AFTER_S:
            return
        self._said.move_to_end(subject)
        if now - said.minute_began >= 60:
            said.minute_began, said.changes = now, 0
        said.changes += 1
        if said.changes > CHANGES_A_MINUTE_MAX:
            return
        said.text, said.at = whole, now
        self._logger.log(level, "%s", printable(text), extra=fields)
        if said.changes == CHANGES_A_MINUTE_MAX:
            self._logger.warning("this message keeps changing; it is not logged again for a minute")
