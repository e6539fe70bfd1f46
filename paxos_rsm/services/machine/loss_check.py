"""Notices if changed code does not dump all that it has loaded, as after a rename that a hand-written ``load`` misses.

Correct code can do that too, for example by dropping expired entries. Its author says so by raising ``code_version``,
and then gets only a warning. No message names a path, because the keys of a state may be secrets.
"""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.user_code.states.dumps import DumpChangeKind, compare_dumps
from paxos_rsm.services.state.declared.document import is_declared_dump

log = logging.getLogger(__name__)

DUMP_BYTES_MAX = 4 << 20
"""A larger dump is not checked, because the comparison delays the start and needs many times its size in memory."""
COMMAND = "`paxos-rsm state BACKUP --diff --machine MODULE:CLASS`"
LOSS = (
    "this code does not dump all that it has loaded (missing places: %d). With a backup from before this start, "
    f"{COMMAND} lists them. Unless they are meant to go, upgrade no further member "
    "(docs/services/change.md)"
)


class LossCheck:
    """Compares a loaded dump with the next one, but only while a member starts with changed code."""

    def __init__(self) -> None:
        self._is_enabled = False
        self.has_warned = False
        """It stays set until the process ends, for ``doctor``."""

    @contextmanager
    def enabled(self) -> Iterator[None]:
        self._is_enabled = True
        try:
            yield
        finally:
            self._is_enabled = False

    def after_load(self, loaded: bytes, dump: Callable[[], bytes], *, may_rename: bool) -> None:
        """``may_rename``: no earlier code will read this code's dumps. Otherwise a renamed key is lost to that code."""
        if not self._is_enabled:
            return
        places = _lost_places(loaded, dump, may_rename=may_rename)
        if places:
            self.has_warned = True
            log.warning(LOSS, places)


def refuse_loss(loaded: bytes, dump: Callable[[], bytes], version: int) -> None:
    """Raises MachineFailed if changed code of the same ``version`` has lost a part of the dump."""
    places = _lost_places(loaded, dump, may_rename=True)
    if places:
        raise MachineFailed(
            f"this code does not dump all that it has loaded (missing places: {places}). {COMMAND} lists them. Fix "
            f"`load`, or go back. If they are meant to go, set code_version = {version + 1}"
        )


def _lost_places(loaded: bytes, dump: Callable[[], bytes], *, may_rename: bool) -> int:
    if is_declared_dump(loaded):
        return 0
    if len(loaded) > DUMP_BYTES_MAX:
        log.info("the state is too large to check `load` at the start. Use %s", COMMAND)
        return 0
    try:
        changes = compare_dumps(loaded, dump())
    except Exception:  # the next snapshot reports a `dump` that raises
        return 0
    losses = [DumpChangeKind.LOST] if may_rename else [DumpChangeKind.LOST, DumpChangeKind.RENAMED]
    return sum(change.places for change in changes if change.kind in losses)
