"""Runs the commands again on a second machine, which must repeat the first machine's results and digests."""

from collections.abc import Iterator, Sequence

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.engine.another_day import another_day
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.guarded import Guarded
from paxos_rsm.testing.simulating.contract.trial import Baseline, Trial
from paxos_rsm.testing.value_text import short, short_pair


class SecondMachineCheck:
    """The second run differs from the first in two ways: it happens on another day, and it uses ``apply_batch``.

    After a mismatch, the check repeats the run without one of these differences, to find the cause.
    """

    def __init__(self, trial: Trial, baseline: Baseline) -> None:
        self._factory = trial.factory
        self._commands = trial.commands
        self._baseline = baseline

    def run(self) -> None:
        try:
            with another_day():
                self._compare_new_machine()
        except Breach as breach:
            if breach.check == "not deterministic" and self._agrees_today():
                raise Breach("depends on the clock", breach.detail, breach.at) from None
            raise

    def _agrees_today(self) -> bool:
        try:
            self._compare_new_machine()
        except Breach:
            return False
        return True

    def _agrees_without_batches(self) -> bool:
        machine = self._factory.create()
        return [machine.apply(each) for each in self._commands] == self._baseline.results

    def _compare_new_machine(self) -> None:
        second = self._factory.create()
        for start, frame in _frames(self._commands):
            for index, result in enumerate(second.apply_frame(frame), start):
                self._compare_result(second, index, result)
            self._compare_digest(second, start + len(frame) - 1)
        self._check_first_is_unchanged()

    def _compare_result(self, second: Guarded, index: int, result: bytes) -> None:
        command = self._commands[index]
        expected = self._baseline.results[index]
        if result != expected:
            one, other = short_pair(expected, result, command.data)
            raise self._mismatch(second, command, f"answered {one}", other)

    def _compare_digest(self, second: Guarded, index: int) -> None:
        command = self._commands[index]
        expected = self._baseline.digests[index]
        digest = second.digest(command.at)
        if digest != expected:
            in_first = f"followed by the digest {expected.hex()}"
            remark = self._factory.dumps.remark(expected, digest)
            raise self._mismatch(second, command, in_first, digest.hex(), remark)

    def _check_first_is_unchanged(self) -> None:
        if self._commands and self._baseline.machine.digest() != self._baseline.digests[-1]:
            detail = "commands for one machine changed another one"
            raise self._factory.blame(detail, self._commands[-1].at, "machines share state")

    def _mismatch(
        self, second: Guarded, command: LoggedCommand, in_first: str, in_second: str, remark: str = ""
    ) -> Breach:
        """Returns the breach for a different result or digest, with its most likely cause."""
        detail = (
            f"{short(command.data)} was {in_first} in one machine, and {in_second} in a second one "
            f"that got the same commands{remark}"
        )
        if second.interfaces.batch is not None and self._agrees_without_batches():
            return self._factory.blame(detail, command.at, "apply_batch is not apply")
        return self._factory.blame(detail, command.at)


def _frames(commands: Sequence[LoggedCommand]) -> Iterator[tuple[int, Sequence[LoggedCommand]]]:
    """Yields each run of consecutive commands in one slot, with the index of its first command."""
    start = 0
    for end in range(1, len(commands) + 1):
        if end == len(commands) or not _are_consecutive(commands[end - 1].at, commands[end].at):
            yield start, commands[start:end]
            start = end


def _are_consecutive(before: Position, after: Position) -> bool:
    return after.slot == before.slot and after.index == before.index + 1
