"""A second copy of the objects, on which an executor in another process runs its rounds.

The copy changes as a follower does: only by snapshots, and by the effects that the log has applied. Every round is
undone. So when a round begins, the copy equals the applied state, whatever became of earlier rounds.

:class:`CopyFeed` makes the messages in the server, and :class:`ObjectCopies` reads them. Neither does I/O, so the
simulator runs both.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from typing import TypeAlias

import msgspec

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.machines.effects import RoundStart, StateVersion
from paxos_rsm.objects.machine.executor import Job
from paxos_rsm.objects.machine.object_machine import ObjectMachine

Machines: TypeAlias = Mapping[str, ObjectMachine]


class CopyUpdate(msgspec.Struct, array_like=True):
    """The effects that one object has applied since the last round, and what they have led to."""

    effects: list[bytes]
    version: StateVersion
    quarantined: set[str]


class RoundRequest(msgspec.Struct, array_like=True):
    jobs: list[Job]
    start: RoundStart
    updates: dict[str, CopyUpdate]
    loads: list[str]
    """The objects whose snapshots follow. An empty message ends each one."""


DECODE_REQUEST = msgspec.msgpack.Decoder(RoundRequest).decode


class CopyFeed:
    """Produces the messages that keep the executor's copy of the objects equal to the server's applied state.

    The first round that calls an object sends its snapshot. Later rounds send only the effects applied since.
    """

    def __init__(self, objects: Machines) -> None:
        self._objects = objects
        self.loaded: dict[str, ObjectMachine] = {}

    @property
    def is_outdated(self) -> bool:
        """Whether the copy must be replaced, because an object has changed other than by effects, as by a new form."""
        return any(machine.stored.uncopied is None for machine in self.loaded.values())

    def messages(self, jobs: list[Job], start: RoundStart) -> Iterator[bytes]:
        """Returns the messages that bring the copy to the state as of this call, and request a round."""
        updates = {
            name: CopyUpdate(machine.stored.uncopied, machine.stored.state_version, set(machine.quarantined))
            for name, machine in self.loaded.items()
            if machine.stored.uncopied
        }
        new = {name: self._objects[name] for job in jobs for name, _ in job.calls if name not in self.loaded}
        self.loaded |= new
        for name in (*updates, *new):
            self.loaded[name].stored.uncopied = []
        snapshots = [chain(filter(None, machine.snapshot()), [b""]) for machine in new.values()]
        return chain([msgspec.msgpack.encode(RoundRequest(jobs, start, updates, list(new)))], *snapshots)

    def close(self) -> None:
        """Stops collecting effects. The next messages are for a new copy."""
        for machine in self.loaded.values():
            machine.stored.uncopied = None
        self.loaded = {}


class ObjectCopies:
    """The executor's copy of the objects, which applies the messages of a :class:`CopyFeed`."""

    def __init__(self, objects: Machines) -> None:
        self.objects = objects

    def update(self, request: RoundRequest, receive: Callable[[], bytes]) -> None:
        """Brings the copy to the applied state. ``receive`` returns the messages after the request."""
        for name, update in request.updates.items():
            machine = self.objects[name]
            machine.follow(update.effects)
            if (machine.stored.state_version, set(machine.quarantined)) != (
                update.version,
                update.quarantined,
            ):
                raise InvariantViolation(f"the executor's copy of {name!r} could not follow the log")
        for name in request.loads:
            self.objects[name].restore(iter(receive, b""))
