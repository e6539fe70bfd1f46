"""Finds the mistakes that a single member would hide, at the call that makes them. It warns, and never fails a call.

There are two checks of the state:

1. A query or a failed command must not change it.
2. After each command and timeout, a new instance that loads the dump must have the same attributes. A declared
   state always has, if it can be dumped.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from paxos_rsm.cli.dev.background import BackgroundPrinter, PendingCallTimes
from paxos_rsm.cli.dev.calls import DevCallKind
from paxos_rsm.cli.dev.check_budget import CheckBudget
from paxos_rsm.cli.dev.muting import muted
from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.machines.base import SimpleMachine
from paxos_rsm.machines.user_code.states.compare import differences, first_differences, paired_parts
from paxos_rsm.machines.user_code.states.outline import Outline, TooLarge, state_of
from paxos_rsm.machines.user_code.states.show import lines_of_state
from paxos_rsm.services.machine.service_machine import declared_codec_of
from paxos_rsm.services.state.codec import DeclaredCodec
from paxos_rsm.testing.inspection.pending_calls import schedule_of, with_readable_calls
from paxos_rsm.util.structs import record
from paxos_rsm.util.tracebacks import users_traceback

VALUES_MAX = 50_000
"""Maximum values in a state that is checked. One check of a larger state could make the waiting calls time out."""
TOO_LARGE = f"the state has more than {VALUES_MAX:,} values, so changes are neither shown nor checked"
TOO_BUSY = "there are too many calls to check them all, so some changes are not shown"


@record
class SeenState:
    attributes: Outline
    digest: bytes
    """Decides whether a change counts, because an attribute may be a cache. Empty if ``dump`` has raised."""
    due_times: PendingCallTimes
    """Stands for the pending calls, which ``attributes`` omits."""


class CallChecks:
    """Looks at the state before and after calls. Each look is muted, and charged to one budget.

    Each warning is given only once. It waits for :meth:`say_warnings`, so that it follows the line of its call.
    """

    def __init__(self, machine: Any, background: BackgroundPrinter | None = None) -> None:
        self._machine = machine
        self._background = background
        self._budget = CheckBudget()
        self._given_warnings: set[str] = set()
        self._waiting_warnings: list[list[str]] = []
        """The lines of each warning that is not printed yet."""
        self._is_state_saved = False
        """Whether :meth:`save_state` has written the state since the last call."""

    def before_call(self) -> SeenState | None:
        """Returns the argument for :meth:`after_call`. It is None if this call is not checked."""
        if not self._budget.is_overdrawn:
            return self._look()
        if TOO_LARGE not in self._given_warnings:
            self.warn(TOO_BUSY)
        return None

    def after_call(
        self, kind: DevCallKind, before: SeenState | None, warning_if_changed: str | None
    ) -> list[str]:
        """Checks the state, and returns the lines that show what the call has changed."""
        self.note_change()
        if before is None:
            return []
        after = self._look()
        if after is None:
            return []
        with self._charged_to_budget():
            changes = first_differences(before.attributes, after.attributes)
            if self._background is not None:
                changes += _first_and_last(self._background.changes_since(before.due_times))
        if warning_if_changed and changes and before.digest != after.digest:
            self.warn(warning_if_changed, *changes)
        if kind is not DevCallKind.QUERY:
            self._check_dump_and_load(after.attributes)
        return changes

    def note_change(self) -> None:
        self._is_state_saved = False

    def after_replay(self) -> None:
        seen = self._look()
        if seen is not None:
            self._check_dump_and_load(seen.attributes)

    def save_state(self, path: Path) -> None:
        """Writes the attributes as text, if a call has run since the last time and the budget allows it."""
        if self._is_state_saved or self._budget.is_overdrawn:
            return
        self._is_state_saved = True
        with self._charged_to_budget():
            try:
                lines = lines_of_state(state_of(with_readable_calls(self._machine), VALUES_MAX))
            except TooLarge:
                lines = [TOO_LARGE]
        with suppress(OSError):  # the user has deleted the folder
            _replace_file(path, lines)

    def warn(self, warning: str, *details: str) -> None:
        if warning not in self._given_warnings:
            self._given_warnings.add(warning)
            self._waiting_warnings.append([f"warning: {warning}", *details])

    def say_warnings(self) -> None:
        for lines in self._waiting_warnings:
            say(*lines)
        self._waiting_warnings.clear()

    @contextmanager
    def _charged_to_budget(self) -> Iterator[None]:
        with self._budget.charging(), muted():
            yield

    def _look(self) -> SeenState | None:
        """Returns None if the state is too large."""
        with self._charged_to_budget():
            try:
                attributes = state_of(self._machine, VALUES_MAX)
            except TooLarge:
                self.warn(TOO_LARGE)
                return None
            try:
                digest = self._machine.digest()
            except Exception:  # `_check_dump_and_load` reports it
                digest = b""
            schedule = schedule_of(self._machine)
            if schedule is None or self._background is None:
                return SeenState(attributes, digest, {})
            for name in schedule.methods:
                del attributes.parts[f".{name}"]
            return SeenState(attributes, digest, self._background.due_times())

    def _check_dump_and_load(self, attributes: Outline) -> None:
        """Compares attributes instead of dumps, because a dump that has lost something often equals the next one."""
        if not isinstance(self._machine, SimpleMachine):  # two instances of other machines may share a file
            return
        declared = declared_codec_of(self._machine)
        if declared is not None:
            self._check_declared_state(declared)
            return
        with self._charged_to_budget():
            try:
                loaded = type(self._machine)()
                loaded.restore(self._machine.snapshot())
            except Exception as error:
                self.warn(f"dump or load raises {type(error).__name__}", *users_traceback(error))
                return
            for suffix, original, restored in paired_parts(attributes, state_of(loaded)):
                lines = list(differences(original, restored, f"self{suffix}"))
                if lines:
                    warning = f"dump and load change self{suffix}, so a restarted member would differ"
                    self.warn(warning, *_first_and_last(lines))

    def _check_declared_state(self, declared: DeclaredCodec) -> None:
        strict = DeclaredCodec(
            declared.declaration
        )  # the member's own snapshots must accept what a server's do
        strict.is_strict = True
        with self._charged_to_budget():
            try:
                strict.dump(self._machine)
            except TypeError as error:
                self.warn("a part of the state is not declared, or cannot be saved", str(error))


def _first_and_last(lines: list[str]) -> list[str]:
    """Keeps both ends of a list of differences, because lost keys come first, and the keys that replace them last."""
    if len(lines) <= 4:
        return lines
    return [*lines[:2], "…", *lines[-2:]]


def _replace_file(path: Path, lines: list[str]) -> None:
    """Replaces a file in one step, so that an editor never shows half of it."""
    new_path = path.with_suffix(".tmp")
    text = "".join(f"{line}\n" for line in lines)
    new_path.write_text(text, encoding="utf-8", errors="backslashreplace")
    new_path.replace(path)
