"""A whole run: cluster, clients, nemesis and verdict. ``paxos-rsm chaos`` calls :func:`run_chaos`."""

import asyncio
import json
import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

from paxos_rsm._version import __version__
from paxos_rsm.errors import ClientError
from paxos_rsm.testing.bank.features import HAS_OBJECTS, Feature, draw_features
from paxos_rsm.testing.chaos.attribution import attribute
from paxos_rsm.testing.chaos.gaps import Occurrence, calm_gap_ms, figures, longest_gap, percentile
from paxos_rsm.testing.chaos.nemesis import Nemesis
from paxos_rsm.testing.chaos.observer import Observer
from paxos_rsm.testing.chaos.outcome import Check, RunResult
from paxos_rsm.testing.chaos.plan import FIRST_AT_S, RECOVERY_S, ChaosPlan
from paxos_rsm.testing.chaos.recorder import RunRecorder
from paxos_rsm.testing.chaos.verdict import Evidence, Final, audit, judge, read_everything
from paxos_rsm.testing.chaos.workload import ChaosLoad, Rates
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.testing.local.disks import SmallDisk
from paxos_rsm.testing.local.errors import FaultUnavailable
from paxos_rsm.testing.local.shim import preload_library

if TYPE_CHECKING:
    from paxos_rsm.testing.bank.customers import Customers

START_S = 60.0
DISK_BYTES = 256 << 20
DISK_BYTES_PER_S = 800_000
"""Additional disk space per second of a run, several times what clients write. Only a fault may fill a disk."""
SEGMENT_BYTES = 64 << 10
"""Size of the segments of the log. Small, so that a full disk affects the log within seconds."""
PROGRESS_S = 0.2


@dataclass(frozen=True, slots=True)
class Progress:
    phase: str
    done_s: float
    total_s: float
    doing: str = ""
    acknowledged: int = 0
    leader: str | None = None
    problems: int = 0


@dataclass(frozen=True, slots=True)
class ChaosSettings:
    plan: ChaosPlan
    out: Path
    repeat: str
    """The command that draws the same plan."""
    rates: Rates = field(default_factory=Rates)
    allow_missing: bool = False
    check_timeout_s: float = 300.0
    missing: tuple[str, ...] = ()
    """See :func:`missing_needs`."""
    peer_transport: str = "builtin"


def missing_needs() -> tuple[str, ...]:
    missing = []
    with tempfile.TemporaryDirectory(prefix="paxos-rsm-") as directory:
        disk = SmallDisk(Path(directory) / "disk", 1 << 20)
        try:
            disk.mount()
        except FaultUnavailable:
            missing.append("disk")
        finally:
            disk.unmount()
    try:
        preload_library()
    except FaultUnavailable:
        missing.append("shim")
    return tuple(missing)


def new_bank(seed: int) -> "Customers | None":
    """Returns the clients of the bank with the features of a seed, or None without the extra ``objects``."""
    if not HAS_OBJECTS:
        return None
    from paxos_rsm.testing.bank.customers import Customers

    # These two interrupt writes, which the report would blame on the faults.
    return Customers(draw_features(Random(f"{seed}/bank")) - {Feature.FULL_STORE, Feature.DEPLOYMENT})


def new_cluster(settings: ChaosSettings, directory: Path, bank: "Customers | None" = None) -> LocalCluster:
    """Returns the cluster for a plan, with the fault support that this machine has. Does not start it."""
    missing = settings.missing
    disk_bytes = DISK_BYTES + round(settings.plan.seconds * DISK_BYTES_PER_S)
    cluster = LocalCluster(
        settings.plan.servers,
        directory=directory,
        proxied="links" not in missing,
        shim="shim" not in missing,
        disk_bytes=None if "disk" in missing else disk_bytes,
        options={"log-segment-bytes": SEGMENT_BYTES},
        objects=None if bank is None else bank.objects,
    )
    for index, server in enumerate(cluster):
        if settings.peer_transport == "grpcio" or (settings.peer_transport == "mixed" and index % 2 == 0):
            server.flags += ["--peer-transport", "grpcio"]
    return cluster


def run_chaos(settings: ChaosSettings, on_progress: Callable[[Progress], None] = lambda _: None) -> RunResult:
    """Runs the plan and checks the history. Writes result.json and the servers' logs beside the history.

    Raises LocalClusterError if the cluster does not start. Whatever happens, no server, proxy or mounted disk remains.
    """
    settings.out.mkdir(parents=True, exist_ok=True)
    scratch = Path(tempfile.mkdtemp(prefix="paxos-rsm-chaos-"))
    executor = ThreadPoolExecutor(1, thread_name_prefix="nemesis")
    cluster: LocalCluster | None = None
    try:
        on_progress(Progress("starting the servers", 0, 0))
        bank = new_bank(settings.plan.seed)
        cluster = new_cluster(settings, scratch, bank)
        cluster.start(timeout_s=START_S)
        with RunRecorder(settings.out) as recorder:
            run = _ChaosRun(settings, cluster, recorder, executor, on_progress, bank)
            evidence = _in_thread(run)
    finally:
        executor.shutdown(wait=True, cancel_futures=True)
        if cluster is not None:
            cluster.close()
        for log in scratch.glob("*.log"):
            shutil.copy(log, settings.out / log.name)
        shutil.rmtree(scratch, ignore_errors=True)
    # The servers have ended, so the checker has all cores.
    on_progress(Progress("checking the history", 0, 0))
    result = run.result(judge(evidence, timeout_s=settings.check_timeout_s))
    result.directory = str(settings.out)
    (settings.out / "result.json").write_text(json.dumps(result.to_json(), indent=1) + "\n", encoding="utf-8")
    return result


def _in_thread(run: "_ChaosRun") -> Evidence:
    """Runs the event loop in another thread, and cancels the run if this one is interrupted.

    An exception from a signal handler inside the loop could lose a task's wake-up, and that task would never end.
    """
    interrupted: Future[None] = Future()

    async def until_interrupted() -> Evidence:
        task = asyncio.create_task(run.run())
        asyncio.wrap_future(interrupted).add_done_callback(lambda _: task.cancel())
        return await task

    with ThreadPoolExecutor(1) as thread:
        try:
            return thread.submit(asyncio.run, until_interrupted()).result()
        except KeyboardInterrupt:
            interrupted.set_result(None)
            raise


class _ChaosRun:
    """The part of a run that needs an event loop."""

    def __init__(
        self,
        settings: ChaosSettings,
        cluster: LocalCluster,
        recorder: RunRecorder,
        executor: ThreadPoolExecutor,
        on_progress: Callable[[Progress], None],
        bank: "Customers | None",
    ) -> None:
        self._bank = bank
        self._settings = settings
        self._cluster = cluster
        self._recorder = recorder
        self._on_progress = on_progress
        self._phase = "executing the plan"
        self._over_ms = 0.0
        self._began = time.strftime("%Y-%m-%d %H:%M:%S")
        self._endpoints = endpoints = {server.name: server.endpoint for server in cluster}
        self._observer = Observer({server.name: server.direct_endpoint for server in cluster}, recorder)
        self._load = ChaosLoad(endpoints, recorder, seed=settings.plan.seed, rates=settings.rates, bank=bank)
        self._nemesis = Nemesis(settings.plan, cluster, self._observer, recorder, executor, settings.missing)

    async def run(self) -> Evidence:
        reporter = asyncio.create_task(self._report_progress())
        try:
            self._observer.start()
            self._load.start()
            await self._nemesis.run()
            self._over_ms = self._recorder.now_ms()
            self._phase = "waiting for the last answers"
            (failure,) = await asyncio.gather(self._load.finish(), return_exceptions=True)
            self._phase = "waiting for all servers to agree"
            states = await self._observer.agreed_states()
            self._phase = "reading the store"
            return await self._gather(failure, states)
        finally:
            await self._nemesis.end_all_faults()
            await self._load.close()
            await self._observer.close()
            reporter.cancel()
            await asyncio.gather(reporter, return_exceptions=True)

    async def _gather(
        self, failure: BaseException | None, states: dict[str, tuple[int, str] | None]
    ) -> Evidence:
        """Reads the final store and the revisions without an acknowledged write. Returns the input of the checks."""
        final: Final | None = None
        bank: Check | None = None
        try:
            final = await read_everything(self._endpoints, self._recorder)
            endpoints = list(self._endpoints.values())
            await attribute(endpoints, self._load.revisions, final.revision, self._recorder)
            if self._bank is not None:
                bank = await audit(self._endpoints, self._bank)
        except ClientError as error:
            # No fault is active any more, so a store that does not answer has failed.
            self._nemesis.problems.append(f"after the end of all faults, a read failed: {error}")
        self._recorder.flush()
        return Evidence(
            history=self._recorder.history_path,
            states=states,
            final=final,
            once_acknowledged=self._load.once_acknowledged,
            problems=list(self._nemesis.problems),
            client_failure=failure,
            bank=bank,
        )

    async def _report_progress(self) -> None:
        while True:
            nemesis, recorder, leader = self._nemesis, self._recorder, self._observer.leader
            done_s, total_s = recorder.now_ms() / 1e3, self._settings.plan.seconds + nemesis.behind_s
            acknowledged, problems = recorder.statuses["ok"], len(nemesis.problems)
            self._on_progress(
                Progress(self._phase, done_s, total_s, nemesis.doing, acknowledged, leader, problems)
            )
            await asyncio.sleep(PROGRESS_S)

    def result(self, checks: Sequence[Check]) -> RunResult:
        recorder, nemesis, observer, over_ms = self._recorder, self._nemesis, self._observer, self._over_ms
        occurrences = measured(nemesis.occurrences, recorder, observer, over_ms)
        windows = [(each.begin_ms, each.window_end_ms) for each in occurrences]
        latencies = {
            op: {
                "count": len(times),
                **{f"p{percent}_ms": percentile(times, percent) for percent in (50, 90, 99)},
                "max_ms": times[-1],
            }
            for op, times in sorted((op, sorted(each)) for op, each in recorder.latencies_ms.items())
        }
        return RunResult(
            plan=self._settings.plan,
            version=__version__,
            repeat=self._settings.repeat,
            began=self._began,
            ran_s=over_ms / 1e3,
            checks=list(checks),
            occurrences=occurrences,
            skipped=dict(nemesis.skipped),
            missing=self._settings.missing,
            allow_missing=self._settings.allow_missing,
            figures=figures(occurrences),
            calm_gap_ms=calm_gap_ms(recorder.acknowledged_ms, [(0, FIRST_AT_S * 500), *windows], over_ms),
            behind_s=nemesis.behind_s,
            leader_changes=len(observer.leader_changes),
            latencies=latencies,
            statuses=dict(recorder.statuses),
            errors=dict(recorder.errors),
        )


def measured(
    occurrences: Sequence[Occurrence], recorder: RunRecorder, observer: Observer, over_ms: float
) -> list[Occurrence]:
    """Returns the faults by start time, each with its window and the longest gap between writes in it."""
    ordered = sorted(occurrences, key=lambda each: each.begin_ms)
    times_ms = recorder.acknowledged_ms
    measurements = []
    for index, each in enumerate(ordered):
        later = [other.begin_ms for other in ordered[index + 1 :] if other.begin_ms > each.end_ms]
        until_ms = min([each.end_ms + RECOVERY_S * 1e3, over_ms, *later])
        measurement = replace(
            each,
            window_end_ms=until_ms,
            gap_ms=longest_gap(times_ms, each.begin_ms, until_ms, over_ms),
            held_gap_ms=longest_gap(times_ms, each.begin_ms, min(each.end_ms, until_ms), over_ms),
            leader_changes=observer.changes_within(each.begin_ms, until_ms),
            stall_ms=observer.longest_stall_ms(each.begin_ms, until_ms),
        )
        measurements.append(measurement)
    return measurements
