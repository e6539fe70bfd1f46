"""Stands between the server of ``paxos-rsm dev`` and the user's machine."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from paxos_rsm.cli.dev.background import BackgroundPrinter
from paxos_rsm.cli.dev.calls import DevCall, DevCallKind
from paxos_rsm.cli.dev.checks import CallChecks
from paxos_rsm.cli.dev.journal import UNVERSIONED, CallJournal, JournalEntry
from paxos_rsm.cli.dev.muting import muted
from paxos_rsm.cli.dev.paused_queries import PausedQueries
from paxos_rsm.cli.dev.printer import CallPrinter
from paxos_rsm.cli.dev.replay import JournalReplay
from paxos_rsm.cli.dev.reporter import CallReporter
from paxos_rsm.cli.dev.runner import EntryRunner
from paxos_rsm.cli.dev.stalls import StallWatch
from paxos_rsm.machines.base import CLOCK, VERSION, Position, SimpleTimedMachine, StateMachine, Timeout
from paxos_rsm.machines.interfaces import MachineWrapper
from paxos_rsm.machines.user_code.determinism import CommandWatcher
from paxos_rsm.machines.version_floor import FIRST_VERSION
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.services.machine.service_machine import ServiceMachine, local_state_of
from paxos_rsm.services.messages.calls import decode_call
from paxos_rsm.services.messages.task_text import task_request_in
from paxos_rsm.testing.inspection.pending_calls import schedule_of
from paxos_rsm.util.running import run_as


class DevMachine(MachineWrapper):
    """Lets an ordinary server run code that changes with each save.

    The machine's state comes from the journal, and the member's directory only keeps the clients' sessions. Two rules
    follow:

    - Each entry changes the state exactly once in each worker. The server repeats its log after a start, but gets the
      journaled result for every entry that :meth:`replay` has executed.
    - The server sees neither the version nor the proto of the code, so none of its checks of upgrades applies.
    """

    versions: Mapping[int, int] = {VERSION: FIRST_VERSION}
    cluster_version = FIRST_VERSION

    def __init__(self, machine: StateMachine, journal: CallJournal) -> None:
        super().__init__(machine)
        # Without these interfaces, the server calls only `apply`, and logs only plain notices.
        self.interfaces = replace(self.interfaces, batch=None, formed=None, guarded=None, pausing=None)
        hosting = hosting_of(machine)
        self._code_version = hosting.interfaces.versions.get(VERSION, UNVERSIONED)
        self._journal = journal
        self._replayed_results: dict[str, list[str]] = defaultdict(list)
        """The results of the replayed entries that the server may still repeat, by their place."""
        self._paused_queries = PausedQueries()
        self._has_read_time = False

        schedule = schedule_of(machine)
        self._background = None if schedule is None else BackgroundPrinter(machine, schedule)
        self.checks = CallChecks(machine, self._background)
        self.stalls = StallWatch()
        self._determinism = CommandWatcher(self.checks.warn)
        self._printer = CallPrinter(hosting)
        self._runner = EntryRunner(machine, self._printer)
        self._reporter = CallReporter(
            self._runner,
            self._printer,
            self.checks,
            self.stalls,
            is_service=isinstance(machine, ServiceMachine),
        )
        if isinstance(machine, ServiceMachine):
            local_state_of(machine).observer = self._runner
            local_state_of(machine).limits_undos = False

    def replay(self) -> None:
        """Rebuilds the state from the journal. Call it once, before the server starts."""
        replay = JournalReplay(self.machine, self._code_version, self._runner, self.stalls)
        for entry in replay.run(self._journal):
            self._replayed_results[entry.place].append(entry.result)
        self._runner.background = self._background
        self.checks.after_replay()
        self.checks.say_warnings()

    # ---- what the server calls -----------------------------------------------------------------------------

    def apply(self, command: bytes, at: Position) -> bytes:
        entry = JournalEntry(at.slot, at.index, [], self._code_version, name="", command=command.hex())
        replayed = self._take_replayed_result(entry)
        if replayed is not None:
            return replayed
        if self._background is not None and (request := task_request_in(command)) is not None:
            self.checks.note_change()
            execute = partial(self._execute_and_journal, entry._replace(name=decode_call(command).path))
            return self._background.run_task_command(request, execute)
        name = self._printer.name_of(command)
        return self._report_entry(DevCall(DevCallKind.COMMAND, name, command), entry._replace(name=name))

    def time_out(self, timeouts: Sequence[Timeout], at: Position) -> None:
        if self._code_version != UNVERSIONED:  # the replay has announced the real version
            timeouts = [timeout for timeout in timeouts if timeout.timer != VERSION]
        rows = [[timer, armed] for timer, armed in timeouts]
        name = "on_deadline" if isinstance(self.machine, SimpleTimedMachine) else f"time_out {rows}"
        entry = JournalEntry(at.slot, at.index, rows, self._code_version, name)
        if self._take_replayed_result(entry) is not None:
            return
        if any(self._does_more_than_set_time(timeout) for timeout in timeouts):
            self._report_entry(DevCall(DevCallKind.TIMEOUTS, name), entry)
        elif due := self._first_due_command(timeouts):
            self._report_entry(DevCall(DevCallKind.SCHEDULED, due), entry._replace(name=due))
        elif timeouts:
            self._execute_and_journal(entry)
            self._reporter.say_scheduled_commands([])  # a cron time may be due as soon as it is logged

    def query(self, request: bytes) -> bytes:
        return self._paused_queries.answer(request, self._report_query)

    def has_read_time(self) -> bool:
        """Answers for the latest query. The checks read the time too, which must not make the server repeat it."""
        return self._has_read_time

    def snapshot(self) -> Iterable[bytes]:
        with muted():
            return list(self.machine.snapshot())

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Ignores the snapshot, which earlier code has written. The replay has rebuilt the state."""

    # ---- commands and timeouts -----------------------------------------------------------------------------

    def _take_replayed_result(self, entry: JournalEntry) -> bytes | None:
        """Returns the result of an entry that the replay has executed, or None if the entry is new."""
        results = self._replayed_results.get(entry.place)
        if not results:
            return None
        return bytes.fromhex(results.pop())

    def _does_more_than_set_time(self, timeout: Timeout) -> bool:
        if not isinstance(self.machine, SimpleTimedMachine):
            return timeout.timer != CLOCK
        if timeout.timer != CLOCK:  # its timer only makes the leader log the time
            return False
        with muted():
            deadline_ms = run_as((self.machine, None), self.machine.next_deadline_ms)
        return deadline_ms is not None and deadline_ms <= timeout.armed

    def _first_due_command(self, timeouts: Sequence[Timeout]) -> str:
        times = [timeout.armed for timeout in timeouts if timeout.timer == CLOCK]
        if self._background is None or not times:
            return ""
        return self._background.first_due(max(self.machine.time_ms, *times))

    def _report_entry(self, call: DevCall, entry: JournalEntry) -> bytes:
        self._paused_queries.clear()
        return self._reporter.run(call, partial(self._execute_and_journal, entry))

    def _execute_and_journal(self, entry: JournalEntry) -> bytes:
        executed = self._runner.execute(entry, self._determinism.run)
        self._journal.append(executed)
        return bytes.fromhex(executed.result)

    # ---- queries -------------------------------------------------------------------------------------------

    def _report_query(self, request: bytes) -> bytes:
        call = DevCall(DevCallKind.QUERY, self._printer.name_of(request), request)
        return self._reporter.run(call, partial(self._execute_query, request))

    def _execute_query(self, request: bytes) -> bytes:
        result: bytes = self.machine.query(request)
        self._has_read_time = self.interfaces.clock is not None and self.machine.has_read_time()
        return self._runner.with_exception_text(result)
