"""Rebuilds the state for ``paxos-rsm dev``, by running the journal on the code that was just saved.

The machine sees the versions that a cluster would have seen, so each command takes the same side of each
``if self.cluster_version >= ...`` as it did at first:

1. The replay announces the oldest version that the code accepts.
2. Before each entry, it announces the version under which that entry first ran.
3. At the end, it announces the version of the code, under which new calls run.
"""

import operator
from typing import Any

from paxos_rsm.cli.dev.journal import UNVERSIONED, CallJournal, JournalEntry
from paxos_rsm.cli.dev.muting import muted
from paxos_rsm.cli.dev.runner import EntryRunner
from paxos_rsm.cli.dev.stalls import StallWatch
from paxos_rsm.cli.dev.task_replay import TaskReplay
from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.machines.base import VERSION, Position, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.version_floor import FIRST_VERSION
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.messages.calls import FINISH_TASK
from paxos_rsm.testing.inspection.pending_calls import schedule_of
from paxos_rsm.util.running import OtherCode, run_as
from paxos_rsm.util.structs import record

LISTED_MAX = 5
"""Maximum number of listed calls that answer differently."""
START = Position(0, 0)
"""The position of the replay's announcements and interruptions, which are in no log."""
REPEATED_WORK = "earlier results of the task {} do not fit this code, so its pending calls run again"


@record
class _ChangedAnswer:
    old: JournalEntry
    new: JournalEntry
    traceback: list[str]


class JournalReplay:
    """One pass through the journal. The announced version never decreases, and never exceeds that of the code."""

    def __init__(self, machine: Any, code_version: int, runner: EntryRunner, stalls: StallWatch) -> None:
        self._machine = machine
        self._code_version = code_version
        self._runner = runner
        self._stalls = stalls
        schedule = schedule_of(machine)
        self._tasks = None if schedule is None else TaskReplay(machine, schedule)
        self._reached_version = UNVERSIONED
        self._changes: list[_ChangedAnswer] = []
        self._has_traceback = False
        """Whether one of the changes has a traceback. Only the first is shown."""

    def run(self, journal: CallJournal) -> list[JournalEntry]:
        """Returns the entries with their results on this code, and stores them in the journal.

        An exception that would stop a member ends the replay, and leaves the journal as it was.
        """
        entries = []
        with muted():
            self._announce_oldest_version()
            for entry in journal.read():
                self._reach_version(entry.version)
                entries.append(self._run_again(entry))
            if self._code_version != UNVERSIONED:
                self._announce(self._code_version)
            entries += self._interrupt_attempts()
        self._stalls.note_end()
        self._runner.forget_exception()  # or the next query would show it
        journal.replace(entries)
        self._say_changes(entries)
        return entries

    def _announce_oldest_version(self) -> None:
        machine = self._machine
        if isinstance(machine, ServiceMachine):
            versions = {**machine.versions, VERSION: machine.oldest_compatible_version}
            machine.time_out(machine.announcements(versions, None), START)
        elif interfaces_of(machine).versioned is not None:
            versions = {**machine.versions, VERSION: FIRST_VERSION}
            machine.time_out([Timeout(timer, version) for timer, version in versions.items()], START)

    def _reach_version(self, entry_version: int) -> None:
        version = min(entry_version, self._code_version)
        if version > self._reached_version:
            self._reached_version = version
            self._announce(version)

    def _announce(self, version: int) -> None:
        self._machine.time_out([Timeout(VERSION, version)], START)

    def _run_again(self, old: JournalEntry) -> JournalEntry:
        self._stalls.note_start(f"the earlier call {old.name}")
        if old.is_of_task:
            return self._run_task_command(old)
        try:
            new = run_as(OtherCode.RAW, self._runner.execute, old, operator.call)
        except Exception as error:
            error.add_note(f"Raised when {old.name} ran again. Fix the code, or use --fresh")
            raise
        if new.result != old.result:
            self._note_change(old, new)
        return new

    def _run_task_command(self, old: JournalEntry) -> JournalEntry:
        """It runs none of the user's code."""
        if self._tasks is None:  # an edit has removed all marked methods
            return old
        new = self._runner.execute(self._tasks.adapted(old), operator.call)
        self._tasks.note_result(old, new)
        return new

    def _interrupt_attempts(self) -> list[JournalEntry]:
        if self._tasks is None:
            return []
        entries = []
        for command in self._tasks.interruptions():
            entry = JournalEntry(START.slot, START.index, [], self._code_version, FINISH_TASK, command.hex())
            entries.append(self._runner.execute(entry, operator.call))
        return entries

    def _note_change(self, old: JournalEntry, new: JournalEntry) -> None:
        traceback = [] if self._has_traceback else self._runner.take_traceback()
        if traceback:
            self._has_traceback = True
        self._changes.append(_ChangedAnswer(old, new, traceback))

    def _say_changes(self, entries: list[JournalEntry]) -> None:
        """Prints how many commands ran again, and the first of those that answer differently."""
        commands = [entry for entry in entries if entry.is_command and not entry.is_of_task]
        if commands:
            say(f"earlier commands: {len(commands)} ran again, {len(self._changes)} answered differently")
        for change in self._changes[:LISTED_MAX]:
            say(
                f"  {change.old.name}",
                f"was {change.old.answer}",
                f"now {change.new.answer}",
                *change.traceback,
            )
        if self._tasks is not None:
            for name in self._tasks.repeated_tasks():
                say(REPEATED_WORK.format(name))
