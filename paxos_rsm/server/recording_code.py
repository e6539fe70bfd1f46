"""Decides when a server writes the record of its machine's code (``bootstrap/machine_code.py``).

The record decides whether changed code may start next time, so it must say "running" before the code executes a
command, and "stopped" only once a snapshot contains every command that it has executed.
"""

import asyncio
import contextlib
from enum import Enum, auto
from functools import partial

from paxos_rsm.errors import MachineFailed
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.util.clean_up import is_cancelled
from paxos_rsm.util.os.threads import in_thread


class RecordCode(Enum):
    """The moment at which a starting server records that its code runs."""

    NEVER = auto()
    """The store has no code of a user."""
    BEFORE_LOAD = auto()
    """The record of objects depends on their state before the load."""
    AFTER_LOAD = auto()
    """A raw machine that cannot load the snapshot has executed nothing, so the earlier code may start again."""


def moment_to_record(loop: ReplicaLoop, code: MachineCode | None) -> RecordCode:
    if code is None:
        return RecordCode.NEVER
    if loop.replica.settings.is_raw:
        return RecordCode.AFTER_LOAD
    return RecordCode.BEFORE_LOAD


async def record_clean_stop(loop: ReplicaLoop, code: MachineCode) -> None:
    """Takes the last snapshot, and records that changed code may start. Continues if its task is cancelled."""
    with contextlib.suppress(asyncio.CancelledError):
        await _learn_last_decisions(loop)
    is_covered = None
    while is_covered is None:
        try:
            is_covered = await loop.take_last_snapshot()
        except asyncio.CancelledError:
            if not is_cancelled():  # the machine has raised it
                raise
    if is_covered:
        writing = in_thread(partial(code.write, stopped=True))
        while not writing.done():
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([writing])
        writing.result()


async def _learn_last_decisions(loop: ReplicaLoop) -> None:
    """Lets a follower learn that its last votes are decided. A raw machine's changed code refuses undecided ones."""
    replica, node = loop.replica, loop.replica.node
    if not replica.settings.is_raw or replica.machine.terms is not None:
        return
    for _ in range(node.election_ticks):
        if node.max_slot <= node.decided_through or loop.failed.done():
            return
        if node.leader is None or node.leadership is not None:
            return
        await asyncio.sleep(replica.settings.tick_ms / 1000)


async def record_machine_failure(
    loop: ReplicaLoop, code: MachineCode, starting: "asyncio.Future[None] | None"
) -> None:
    """Records a failure of the machine, if one has ended the start or the replica."""
    if _ended_by_machine(starting) or _ended_by_machine(loop.failed):
        has_applied = loop.replica.machine.applied_slot > loop.started_at_slot
        await in_thread(partial(code.note_failure, has_applied=has_applied))


def _ended_by_machine(outcome: "asyncio.Future[None] | None") -> bool:
    if outcome is None or not outcome.done() or outcome.cancelled():
        return False
    return isinstance(outcome.exception(), MachineFailed)
