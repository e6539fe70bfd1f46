"""The job that another process gets, and its reply. Each travels as one line of JSON."""

import base64
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NotRequired, TypeAlias, TypedDict

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Position
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.hash_seeds.answers import Answer
from paxos_rsm.testing.simulating.hash_seeds.reference import Reference

CommandRow: TypeAlias = list[Any]
"""A command as JSON: its slot, its index, and its data in Base64."""


@dataclass(frozen=True)
class ExecutedCommands:
    """The commands of a seed in the order of the log, with their answers in this process."""

    seed: int
    commands: Sequence[LoggedCommand]
    answers: Sequence[Answer]
    trace_hash: str = ""
    """Hash of everything that happened in the simulated cluster. Empty if the commands ran without a cluster."""

    @property
    def is_simulated(self) -> bool:
        """Whether a simulated cluster has executed the commands."""
        return bool(self.trace_hash)


@dataclass
class Replay:
    """The job of a process. ``events``, ``changes`` and ``examples`` come from the arguments of ``simulate``."""

    machine: Reference
    workload: Reference
    events: int
    changes: Mapping[str, Any]
    executed: Sequence[ExecutedCommands] = ()
    """The lists of commands to execute, each on a new machine."""
    whole_seeds: Sequence[int] = ()
    """The seeds to repeat from the start, including the workload's draws."""
    examples: Sequence[str] = ()
    first_state: bytes = b""
    dump_after: int = 0
    """Asks for the dump after this many commands of the first list in ``executed``. 0 asks for none."""

    def text(self) -> str:
        """Returns the job as JSON. Raises ConfigError if JSON cannot represent the changes."""
        document = {
            "machine": vars(self.machine),
            "workload": vars(self.workload),
            "events": self.events,
            "changes": dict(self.changes),
            "whole": list(self.whole_seeds),
            "examples": list(self.examples),
            "first_state": self.first_state.hex(),
            "dump_after": self.dump_after,
            "executed": [commands_to_json(each.commands) for each in self.executed],
        }
        try:
            return json.dumps(document)
        except TypeError as error:
            raise ConfigError(
                f"the argument `changes` or the workload has a value that other processes cannot get ({error}): use "
                "numbers, strings and lists, or skip this check with hash_seeds=()"
            ) from None


class RepeatedSeed(TypedDict):
    """What happened when a process repeated a seed from the start."""

    trace_hash: str
    commands: list[CommandRow]
    """The commands that the simulated cluster executed."""
    drawn: list[CommandRow]
    """The commands that the workload drew without a cluster."""


class ReplayReply(TypedDict):
    answers: list[list[Answer]]
    """The answers to each list in ``Replay.executed``."""
    whole: list[RepeatedSeed]
    """The outcome of each seed in ``Replay.whole_seeds``."""
    dump: NotRequired[str]
    """The dump that ``Replay.dump_after`` asks for, in Base64, if the machine has one."""


def dump_of_reply(reply: ReplayReply) -> bytes | None:
    return base64.b64decode(reply["dump"]) if "dump" in reply else None


def commands_to_json(commands: Sequence[LoggedCommand]) -> list[CommandRow]:
    return [[at.slot, at.index, base64.b64encode(data).decode("ascii")] for at, data in commands]


def command_from_json(row: CommandRow) -> LoggedCommand:
    slot, index, data = row
    return LoggedCommand(Position(slot, index), base64.b64decode(data))
