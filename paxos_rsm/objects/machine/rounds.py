"""Runs rounds for a state machine with objects, and splits large effects into parts.

A *round* is a batch of calls that the executor runs together, to compute their effects.
"""

from abc import abstractmethod
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import field
from itertools import pairwise

import msgspec

from paxos_rsm.machines.effects import EffectStateMachine, RoundDone, RoundStart, StateVersion, Work
from paxos_rsm.objects.machine.executor import Executor, Job, JobKind, Objects, Ran
from paxos_rsm.objects.methods import Outcome
from paxos_rsm.objects.state.containers import ENCODE
from paxos_rsm.util.histogram import WAIT_SECONDS, Histogram
from paxos_rsm.util.structs import mutable

PART = b"\0"
"""The first byte of an encoded EffectPart. Effects are lists, which begin with other bytes."""
OF_FORM = 0
"""Begins ``EffectPart.round`` in the parts of a form, before its size and checksum. No ballot has this round."""


class EffectPart(msgspec.Struct, array_like=True):
    """A part of a large effect or form. The object keeps the parts until the last one, which stands for the whole."""

    object: str
    round: StateVersion
    """The first version of its round, which has no other large effect."""
    index: int
    data: bytes


DECODE_PART = msgspec.msgpack.Decoder(EffectPart).decode


@mutable
class CallCounts:
    """What this server has run for an object as the leader. Not part of the state."""

    seconds: Histogram = field(default_factory=lambda: Histogram(WAIT_SECONDS))
    """The durations of commands and timers."""
    failures: int = 0
    """Commands that raised an undeclared exception, or were stopped."""
    timer_failures: int = 0
    """Timers that raised any exception or were stopped, and attempts to run a timer that stays pending."""


class RunsRounds(EffectStateMachine):
    """The base of the state machines with objects. It connects the leader's waiting commands to the executor.

    A round yields effects for a prefix of the work, in order, and leaves the state unchanged. A large effect is logged
    in parts, and applies only if all of them arrive in order.
    """

    def __init__(self, objects: Objects) -> None:
        self.objects = objects
        for name, machine in objects.items():
            machine.name = name
        self.executor = Executor()
        self.call_counts: defaultdict[str, CallCounts] = defaultdict(CallCounts)

    def use_executor(self, executor: Executor) -> None:
        """Replaces the executor that runs in this process."""
        self.executor = executor
        for machine in self.objects.values():
            machine.executor = executor

    @abstractmethod
    def _jobs_of(self, work: Sequence[Work]) -> Iterator[Job | None]:
        """Yields the executor's job for each item of ``work``, or None for an item that needs no effect.

        It may stop early to end the round, but covers at least the first item.
        """

    @property
    def snapshot_wanted(self) -> int:
        """The last slot in which an object changed its form or was deleted (see EffectStateMachine)."""
        return max(machine.changed_form_at for machine in self.objects.values())

    def begin_round(self, work: Sequence[Work], start: RoundStart, done: RoundDone) -> None:
        """Starts to compute the effects for a prefix of ``work``, and calls ``done(effects, parts)`` at the end.

        ``effects`` has one entry for each finished item, which is empty if the item needs no effect. An effect above
        ``start.bytes_max`` is split. Its last part is in ``effects``, and the earlier ones are in ``parts``.
        """
        jobs: list[tuple[int, Job]] = []
        planned = 0
        for job in self._jobs_of(work):
            runs_alone = job is not None and job.kind is not JobKind.CALL
            if runs_alone and jobs:
                break
            if job is not None:
                jobs.append((planned, job))
            planned += 1
            if runs_alone:
                break
        joined = set(start.joined)
        for (earlier_index, earlier), (index, job) in pairwise(jobs):
            job.joins = index == earlier_index + 1 and index in joined and self._can_share(earlier, job)

        def finish(outcomes: list[Ran]) -> None:
            # If the round ended early, report only the work before the first unfinished job.
            effects = [b""] * (planned if len(outcomes) == len(jobs) else jobs[len(outcomes)][0])
            parts: list[bytes] = []
            for (index, job), ran in zip(jobs, outcomes, strict=False):
                self._count(job, ran)
                effects[index] = ran.effect
                if len(ran.effect) > start.bytes_max:
                    *parts, effects[index] = split(
                        ran.effect, job.calls[0][0], start.version, start.bytes_max
                    )
            done(effects, parts)

        if jobs:
            executor = Executor() if jobs[0][1].kind is JobKind.BOOKKEEPING else self.executor
            executor.run(self.objects, [job for _, job in jobs], start, finish)
        else:
            finish([])

    def _can_share(self, earlier: Job, job: Job) -> bool:
        """Whether two jobs can share an effect: they are plain calls of one object, so one permission covers both."""
        (name, call), (earlier_name, earlier_call) = job.calls[0], earlier.calls[0]
        machine = self.objects[name]
        if job.is_transaction or earlier.is_transaction or name != earlier_name:
            return False
        return machine.can_batch(call) and machine.can_batch(earlier_call)

    def end_rounds(self) -> None:
        """Abandons the running round, and frees the executor's resources."""
        self.executor.stop()

    def _count(self, job: Job, ran: Ran) -> None:
        """Adds the duration and outcome of a job to the metrics of its last object."""
        name, call = job.calls[-1]
        counts = self.call_counts[name]
        if ran.effect:
            counts.seconds.add(ran.seconds)
        if isinstance(call, bytes):
            counts.failures += ran.outcome == Outcome.FAILED
        else:
            counts.timer_failures += ran.outcome != Outcome.RETURNED

    def add_parts(self, parts: Sequence[bytes]) -> None:
        """Keeps the first parts of a large effect or form until the last one arrives. Ignores those out of order."""
        for part in (DECODE_PART(each[1:]) for each in parts):
            machine = self.objects.get(part.object)
            if machine is not None and (machine.has_effects or part.round[0] == OF_FORM):
                if not part.index:
                    machine.parts[:] = [part]
                elif _follows(part, machine.parts):
                    machine.parts.append(part)

    def _whole(self, effect: bytes) -> bytes:
        """Reassembles an effect that was logged in parts, given its last part. Returns any other effect unchanged.

        Returns empty bytes if an earlier part is missing.
        """
        if not effect.startswith(PART):
            return effect
        last = DECODE_PART(effect[1:])
        machine = self.objects.get(last.object)
        return b"" if machine is None else join(machine.parts, last)


def join(earlier: list[EffectPart], last: EffectPart) -> bytes:
    """Reverses :func:`split`, and empties ``earlier``. Returns nothing if a part is missing."""
    if not _follows(last, earlier):
        return b""
    data = b"".join([part.data for part in (*earlier, last)])
    earlier.clear()
    return data


def _follows(part: EffectPart, earlier: Sequence[EffectPart]) -> bool:
    """Whether ``part`` is the next part of the same effect or form as the ``earlier`` ones."""
    return len(earlier) == part.index and earlier[0].round == part.round


def split(data: bytes, name: str, identity: StateVersion, part_bytes: int) -> list[bytes]:
    """Returns the encoded parts of an effect or form of the object ``name``. A small one stays as it is."""
    if len(data) <= part_bytes:
        return [data]
    return [
        PART + ENCODE(EffectPart(name, identity, index, data[at : at + part_bytes]))
        for index, at in enumerate(range(0, len(data), part_bytes))
    ]
