"""Checks that a machine survives invalid commands. Any client can send one, and an exception stops every server."""

from collections.abc import Sequence
from random import Random

from paxos_rsm.machines.base import Position
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.guarded import Guarded
from paxos_rsm.testing.simulating.contract.trial import Trial
from paxos_rsm.testing.value_text import short

FIXED_INPUTS = (b"", b"\0", b"\xff\xfe\xfd", b" ", b"-1", b"9" * 5_000)
RANDOM_INPUTS = 4
"""Number of inputs that consist of random bytes."""
DAMAGED_COMMANDS = 6
"""Number of valid commands from which damaged copies are made."""


def check_bad_input(trial: Trial, one: Guarded, other: Guarded) -> None:
    """Checks that two machines in the same state answer invalid commands alike, without raising.

    ``one`` has applied all commands of the trial. ``other`` first restores its snapshot.
    """
    other.restore(one.snapshot(None), None)
    last_slot = trial.commands[-1].at.slot if trial.commands else 0
    applied: list[LoggedCommand] = []
    try:
        for slot, data in enumerate(bad_input(trial.random, trial.commands), last_slot + 1):
            command = LoggedCommand(Position(slot, 0), data)
            _check_as_query(one, command)
            applied.append(command)
            _check_as_command(trial, one, other, command)
    except Breach as breach:
        breach.bad_inputs += applied
        raise


def _check_as_query(machine: Guarded, bad: LoggedCommand) -> None:
    """An invalid query may raise, but it must not change the state."""
    digest = machine.digest()
    machine.query(bad.data, bad.at, may_raise=True)
    machine.expect_unchanged_by(bad.data, digest, bad.at)


def _check_as_command(trial: Trial, one: Guarded, other: Guarded, bad: LoggedCommand) -> None:
    result = one.apply(bad, "bad input")
    other_result = other.apply(bad, "bad input")
    trial.counts["bad inputs"] += 1
    if result != other_result or one.digest() != other.digest():
        detail = (
            f"the bad input {short(bad.data)} was answered {short(result)} and {short(other_result)} by two "
            "machines in the same state, or left them in different states"
        )
        raise Breach("not deterministic", detail, bad.at)


def bad_input(rnd: Random, commands: Sequence[LoggedCommand]) -> list[bytes]:
    """Returns invalid commands: empty, random or huge bytes, and damaged copies of the given commands."""
    inputs = list(FIXED_INPUTS)
    inputs += [rnd.randbytes(rnd.randint(1, 40)) for _ in range(RANDOM_INPUTS)]
    if commands:
        for _ in range(DAMAGED_COMMANDS):
            inputs += _damaged_copies(rnd, rnd.choice(commands).data)
    return inputs


def _damaged_copies(rnd: Random, data: bytes) -> list[bytes]:
    """Returns the command truncated, with one bit flipped, with a suffix, and doubled."""
    flipped = bytearray(data or b"\0")
    offset = rnd.randrange(len(flipped))
    flipped[offset] ^= 1 << rnd.randrange(8)
    truncated = data[: rnd.randint(0, len(data))]
    return [truncated, bytes(flipped), data + b" x", data + data]
