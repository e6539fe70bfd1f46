"""Executes the plan: starts and ends the faults, and reports servers that end without a fault.

A fault and its companions wait until there is a leader and every server answers. So a run may fall behind its plan, but
a fault never strikes a cluster that has not recovered.

One separate thread makes all changes to the cluster, so the event loop of the clients never waits for them.
"""

import asyncio
import contextlib
import itertools
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import TypeVar

from paxos_rsm.testing.chaos.faults import Fault, FaultImpossible, make_fault
from paxos_rsm.testing.chaos.gaps import Occurrence
from paxos_rsm.testing.chaos.kinds import NEEDS
from paxos_rsm.testing.chaos.observer import DOWN, Observer
from paxos_rsm.testing.chaos.plan import RECOVERY_S, ChaosPlan, PlannedFault
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.testing.local.errors import FaultUnavailable, LocalClusterError

RECOVERED_S = 60.0
"""A cluster that takes longer to recover from a fault has failed."""
RECOVERED_SHARE = 0.05
"""Additional time to recover, as a fraction of the run so far, because a server reads its whole log when it starts."""
STEP_S = 0.05
POLL_S = 0.1

T = TypeVar("T")


class Nemesis:
    """Injects the faults of a plan into a cluster. ``missing`` names the needs (kinds.py) that this machine lacks."""

    def __init__(
        self,
        plan: ChaosPlan,
        cluster: LocalCluster,
        observer: Observer,
        recorder: RunRecorder,
        executor: ThreadPoolExecutor,
        missing: Sequence[str] = (),
    ) -> None:
        self.plan = plan
        self.occurrences: list[Occurrence] = []
        self.problems: list[str] = []
        """Errors, each as a message."""
        self.skipped: dict[int, str] = {}
        """Reason for each planned fault that was skipped, by number."""
        self.doing = ""
        """Current activity, for a progress bar."""
        self.behind_s = 0.0
        self._cluster = cluster
        self._observer = observer
        self._recorder = recorder
        self._executor = executor
        self._missing = set(missing)
        self._active: dict[int, Fault] = {}
        self._expected_exits: set[int] = set()
        """Ids of processes that a fault may end."""

    async def run(self) -> None:
        """Executes the whole plan. Ends every active fault, even if it is cancelled."""
        try:
            for group in _groups(self.plan.faults):
                await self._wait_until(group[0].start_s + self.behind_s)
                self.behind_s += await self._until_recovered()
                async with asyncio.TaskGroup() as tasks:
                    for planned in group:
                        tasks.create_task(self._inject(planned))
            await self._wait_until(self.plan.seconds + self.behind_s)
            self.doing = ""
            await self._until_recovered()
        finally:
            await self.end_all_faults()

    async def end_all_faults(self) -> None:
        for number, fault in list(self._active.items()):
            self._active.pop(number, None)
            with contextlib.suppress(LocalClusterError, RuntimeError):
                await self._in_thread(fault.end)

    async def _inject(self, planned: PlannedFault) -> None:
        """Runs one planned fault from its start to its end, and records it. Skips it if it is impossible."""
        await self._wait_until(planned.start_s + self.behind_s)
        kind = planned.kind
        if lacking := self._missing.intersection(kind.needs):
            names = ", ".join(NEEDS[need] for need in sorted(lacking))
            self._skip(planned, f"missing on this machine: {names}")
            return
        try:
            fault = make_fault(planned, self._cluster, self._observer.leader)
            self._active[planned.number] = fault
            self._expect_exits(fault)
            begin_ms = self._recorder.now_ms()
            what = await self._in_thread(fault.begin)
        except (FaultImpossible, LocalClusterError) as error:
            failed = self._active.pop(planned.number, None)
            if failed is not None and not isinstance(error, FaultImpossible | FaultUnavailable):
                with contextlib.suppress(LocalClusterError):
                    await self._in_thread(failed.end)  # the fault may have been applied in part
            self._skip(planned, error.headline if isinstance(error, LocalClusterError) else str(error))
            return
        record = partial(self._recorder.event, number=planned.number, kind=kind.name)
        record("fault-begin", at_ms=begin_ms, victims=list(fault.victims), what=what)
        self.doing = f"{kind.name}: {what}"
        await self._hold(fault, begin_ms + planned.duration_s * 1e3, begin_ms)
        end_ms = self._recorder.now_ms()
        await self._end(planned, fault)
        record("fault-end", at_ms=end_ms)
        combined = self.plan.combined(planned.number)
        occurrence = Occurrence(planned.number, kind.name, begin_ms, end_ms, fault.victims, what, combined)
        self.occurrences.append(occurrence)
        self.doing = f"after {kind.name}"

    async def _hold(self, fault: Fault, until_ms: float, begin_ms: float) -> None:
        while (left_ms := until_ms - self._recorder.now_ms()) > 0:
            await asyncio.sleep(min(STEP_S, left_ms / 1e3))
            with contextlib.suppress(LocalClusterError):
                await self._in_thread(fault.step, (self._recorder.now_ms() - begin_ms) / 1e3)
            self._report_exits()

    async def _end(self, planned: PlannedFault, fault: Fault) -> None:
        self._expect_exits(fault)
        try:
            await self._in_thread(fault.end)
        except LocalClusterError as error:
            self._problem(f"{planned.kind.name} could not be ended: {error.headline}")
        finally:
            self._active.pop(planned.number, None)
        for what in fault.problems:
            self._problem(what)

    def _skip(self, planned: PlannedFault, why: str) -> None:
        self.skipped[planned.number] = why
        self._recorder.event("fault-skipped", number=planned.number, kind=planned.kind.name, why=why)

    async def _wait_until(self, at_s: float) -> None:
        while (left_s := at_s - self._recorder.now_ms() / 1e3) > 0:
            await asyncio.sleep(min(POLL_S, left_s))
            self._report_exits()

    async def _until_recovered(self) -> float:
        """Restarts dead servers, and waits until all answer and one leads. Returns the seconds that this took."""
        began_ms = self._recorder.now_ms()
        while True:
            self._report_exits()
            waited_s = (self._recorder.now_ms() - began_ms) / 1e3
            down = [name for name, role in self._observer.roles.items() if role == DOWN]
            if self._observer.leader is not None and not down:
                return waited_s if waited_s >= POLL_S else 0.0
            if waited_s >= RECOVERED_S + RECOVERED_SHARE * began_ms / 1e3:
                has_leader = self._observer.leader is not None
                state = f"{', '.join(down)} does not answer" if has_leader else "there is no leader"
                self._problem(f"{waited_s + RECOVERY_S:.0f} s after the end of all faults, {state}")
                return waited_s
            await asyncio.sleep(POLL_S)
            for server in self._cluster:
                if not server.running:
                    with contextlib.suppress(LocalClusterError):
                        await self._in_thread(server.start)

    def _expect_exits(self, fault: Fault) -> None:
        """Notes the processes that this fault may end, so that their exit is not reported as a problem."""
        if fault.ends_servers:
            self._expected_exits.update(pid for name in fault.victims if (pid := self._cluster[name].pid))

    def _report_exits(self) -> None:
        """Reports each server that has exited although no fault explains that."""
        for fault in self._active.values():
            self._expect_exits(fault)
        for server in self._cluster:
            if not server.running and server.pid is not None and server.pid not in self._expected_exits:
                self._expected_exits.add(server.pid)  # report it only once
                last = "".join(f": {line}" for line in server.log().splitlines()[-1:])
                self._problem(f"{server.name} {server.describe_end()} without a fault that ends it{last}")

    def _problem(self, what: str) -> None:
        self.problems.append(what)
        self._recorder.event("problem", what=what)

    async def _in_thread(self, action: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, action, *arguments)


def _groups(faults: Sequence[PlannedFault]) -> list[list[PlannedFault]]:
    groups = itertools.groupby(faults, lambda f: f.number if f.companion_of is None else f.companion_of)
    return [list(group) for _, group in groups]
