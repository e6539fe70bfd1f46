"""Checks the rules of docs/internals/protocol.md on the servers of a cluster, with the simulator's oracle."""

from collections.abc import Callable
from typing import Any
from weakref import WeakValueDictionary

from paxos_rsm.errors import MachineFailed
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.replica.driver.loop import ReplicaLoop
from paxos_rsm.slot_log.replica.replica import Effects
from paxos_rsm.testing.checks.oracle import DiskModel, Oracle
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.world.base import WorldBase

_Hook = Callable[..., object] | None


class ProtocolRules:
    """Passes all writes, messages and applied slots of a cluster to the oracle. A broken rule ends the program."""

    def __init__(self, world: WorldBase) -> None:
        self.world = world
        self.replicas: WeakValueDictionary[str, ReplicaLoop] = WeakValueDictionary()
        """The latest replica of each server, by name. A strong reference would delay the finalizers of a dead one."""
        self._oracle = Oracle()
        self._disks: dict[NodeId, DiskModel] = {}

    def watch(self, loop: ReplicaLoop, directory: DataDirectory) -> None:
        """Connects the oracle to the log, the network and the state machine of a replica that is about to start."""
        oracle, log, identity = self._oracle, directory.log, directory.identity
        node, boot_count = identity.incarnation, identity.boot_count
        self.world.events.servers[node] = identity.name
        self.replicas[identity.name] = loop
        disk = self._disks.setdefault(node, DiskModel(node))

        def check_entries(effects: Effects) -> None:
            applied = loop.replica.machine.applied_slot
            for slot, entry in effects.decided:
                oracle.applies(node, applied, slot, entry)
                applied = slot

        def check_digest(_: Effects) -> None:
            for slot, digest in loop.replica.machine.digests()[-1:]:
                oracle.digest(node, slot, digest)

        def check_snapshot(_event: str, detail: object = None) -> None:
            if isinstance(detail, MachineFailed):  # a retry would hide the bug
                loop.on_failed(detail)

        self._check(oracle.recovered, disk, directory.recovered)
        self._intercept(log, "append", before=lambda writes: disk.unsynced.extend(writes))
        self._intercept(log, "append", after=lambda writes: oracle.appended(disk, writes))
        self._intercept(log, "sync", after=lambda: oracle.synced(disk))
        self._intercept(loop.network, "send", before=lambda sent: oracle.says(node, boot_count, disk, sent))
        self._intercept(loop, "report", after=check_snapshot)
        self._intercept(loop.replica, "apply", before=check_entries, after=check_digest)

    def _intercept(self, target: Any, name: str, before: _Hook = None, after: _Hook = None) -> None:
        """Wraps the method ``name`` of one object, so that the checks ``before`` and ``after`` get its arguments."""
        method = getattr(target, name)

        def wrapper(_target: Any, *arguments: Any) -> Any:
            if before is not None:
                self._check(before, *arguments)
            result = method(*arguments)
            if after is not None:
                self._check(after, *arguments)
            return result

        # An object with slots cannot get a method, but it can get another class that has the method.
        target.__class__ = type(name, (type(target),), {"__slots__": (), name: wrapper})

    def _check(self, check: Callable[..., object], *arguments: Any) -> None:
        try:
            check(*arguments)
        except Broken as broken:
            self.world.fail(broken)
