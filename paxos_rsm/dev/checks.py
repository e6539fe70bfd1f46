"""Finds the mistakes that a single member would hide, at the call that makes them. It warns, and never fails a call."""

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from paxos_rsm.dev.terminal import lines_of, say, unnoticed, users_traceback
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.util.states.compare import differences, first_differences
from paxos_rsm.util.states.outline import Outline, TooLarge, state_of

VALUES_MAX = 50_000
"""Maximum values in a state that is checked. One check of a larger state could make the waiting calls time out."""
SHARE, SAVED_S_MAX = 0.1, 1.0
"""The checks get this share of the time, and can save up this many seconds."""
TOO_LARGE = f"the state has more than {VALUES_MAX:,} values, so changes are neither shown nor checked"
TOO_BUSY = "there are too many calls to check them all, so some changes are not shown"


class SeenState(NamedTuple):
    attributes: Outline
    digest: bytes
    """Decides whether a change counts, because an attribute may be a cache. Empty if ``dump`` has raised."""


class CallChecks:
    """Looks at the state before and after calls. Each warning is given once."""

    def __init__(self, machine: Any) -> None:
        self._machine = machine
        self._warned: set[str] = set()
        self._unsaid: list[tuple[str, ...]] = []
        self._paid_at = 0.0
        """The time from which the checks are within their budget again."""
        self._is_saved = False

    def before_call(self) -> SeenState | None:
        """Returns None if this call is not checked."""
        if self._paid_at <= time.monotonic():
            return self._look()
        if TOO_LARGE not in self._warned:
            self.warn(TOO_BUSY)
        return None

    def after_call(self, before: SeenState | None, blame: str, *, is_query: bool) -> list[str]:
        """Returns the changes since ``before``. ``blame`` is the warning for a call that must change nothing."""
        self._is_saved = False
        if before is None or (after := self._look()) is None:
            return []
        with self._paying():
            changes = first_differences(before.attributes, after.attributes)
        if blame and changes and before.digest != after.digest:
            self.warn(blame, *changes)
        if not is_query:
            self._check_load(after.attributes)
        return changes

    def after_replay(self) -> None:
        if seen := self._look():
            self._check_load(seen.attributes)

    def save_state(self, path: Path) -> None:
        """Writes the attributes as text, if a call has run since the last time and the checks have time left."""
        if self._is_saved or self._paid_at > time.monotonic():
            return
        self._is_saved, lines = True, [TOO_LARGE]
        with self._paying(), suppress(TooLarge):
            attributes = state_of(self._machine, VALUES_MAX).parts or {}
            lines = [line for name, each in attributes.items() for line in lines_of(f"self{name}", each)]
        with suppress(OSError):  # someone has deleted the folder
            (new := path.with_suffix(".tmp")).write_text("\n".join([*lines, ""]), "utf-8", "backslashreplace")
            new.replace(path)

    def warn(self, warning: str, *details: str) -> None:
        """Keeps a warning for :meth:`say_warnings`, so that it follows the line of its call."""
        if warning not in self._warned:
            self._warned.add(warning)
            self._unsaid.append((f"warning: {warning}", *details))

    def say_warnings(self) -> None:
        while self._unsaid:
            say(*self._unsaid.pop(0))

    @contextmanager
    def _paying(self) -> Iterator[None]:
        began = time.monotonic()
        with unnoticed():
            yield
        self._paid_at = max(self._paid_at, began - SAVED_S_MAX / SHARE) + (time.monotonic() - began) / SHARE

    def _look(self) -> SeenState | None:
        with self._paying(), suppress(TooLarge):
            attributes = state_of(self._machine, VALUES_MAX)
            with suppress(Exception):  # `_check_load` reports it
                return SeenState(attributes, self._machine.digest())
            return SeenState(attributes, b"")
        self.warn(TOO_LARGE)
        return None

    def _check_load(self, attributes: Outline) -> None:
        """Loads the dump into a new instance. It compares attributes, because a lossy dump often equals the next."""
        if not isinstance(self._machine, SimpleMachine):  # two instances of other machines may share a file
            return
        with self._paying():
            try:
                loaded = type(self._machine)()
                loaded.restore(self._machine.snapshot())
            except Exception as error:
                self.warn(f"dump or load raises {type(error).__name__}", *users_traceback(error))
                return
            both = attributes.parts or {}, state_of(loaded).parts or {}
            for name in {**both[0], **both[1]}:
                old, new = (Outline("", {name: each[name]} if name in each else {}) for each in both)
                if lines := list(differences(old, new)):
                    lines[2:-2] = ["…"] * (len(lines) > 4)  # lost keys come first, and new ones last
                    self.warn(f"dump and load change self{name}, so a restarted member would differ", *lines)
