"""The input of the contract's checks."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from paxos_rsm.machines.base import Position


class LoggedCommand(NamedTuple):
    at: Position
    data: bytes


@dataclass(frozen=True)
class Case:
    """Commands in the order of the log, and the queries that a check may ask between them."""

    commands: Sequence[LoggedCommand]
    queries: Sequence[bytes] = ()
