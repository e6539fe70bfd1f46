"""The boots of a data directory: its identity lists them, and its server sends them in each Hello."""

from collections.abc import Iterable
from typing import NamedTuple

from paxos_rsm.v1 import paxos_pb2 as pb

BOOTS_MAX = 200
"""Maximum number of boots that an identity keeps. It drops the oldest."""


class Boot(NamedTuple):
    """One start of a server on a data directory. Its protobuf message is named ``Life``."""

    process: int
    """The boot ID: a random number, not 0. Two copies of a directory draw different ones."""
    began_at: int
    """Number of the last record that the log had at this start."""


def boots_to_pb(boots: Iterable[Boot]) -> list[pb.Life]:
    return [pb.Life(process=boot.process, began_at=boot.began_at) for boot in boots]


def boots_from_pb(boots: Iterable[pb.Life]) -> tuple[Boot, ...]:
    return tuple(Boot(boot.process, boot.began_at) for boot in boots)
