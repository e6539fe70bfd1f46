"""Hashes a declared state for the comparison between members (``slot_log/replica/checks/state_check.py``)."""

import struct
import time
from collections.abc import Callable
from functools import partial

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.slices import SnapshotAbandoned
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.state.declared.value_hash import hash_of_values
from paxos_rsm.slot_log.replica.checks.hashers import ChildHashes

_REPORT = struct.Struct(">d16s")
"""A child's CPU time and the digest. The hash of the values may follow."""


class DeclaredHasher:
    """The StateHasher of a service that has a declared state and the default ``digest``."""

    def __init__(self, machine: ServiceMachine, *, has_children: bool) -> None:
        self._machine = machine
        self.has_children = has_children

    def hash_values(self) -> bytes:
        if self._machine.awaits_own_version:
            return b""  # a conversion may have made them, and a copy would not repair that
        return hash_of_values(self._machine.dump())

    def start_child(self, *, with_values: bool) -> "_HashingChild":
        return _HashingChild(partial(self._report, with_values))

    def _report(self, with_values: bool) -> bytes:
        """Runs in the child."""
        began_s = time.process_time()
        digest = self._machine.digest()
        values = self.hash_values() if with_values else b""
        return _REPORT.pack(time.process_time() - began_s, digest) + values


class _HashingChild:
    """Its failure leaves the children for snapshots alone. The comparison tries again later."""

    def __init__(self, report: Callable[[], bytes]) -> None:
        from paxos_rsm.services.machine.child_dump import DumpingChild  # only Linux can import it

        self._failure = ""
        self._child = DumpingChild(report, (), self._note_failure)

    def _note_failure(self, reason: str) -> None:
        self._failure = reason

    def poll(self) -> ChildHashes | None:
        if not self._child.wait(0):
            return None
        try:
            report = b"".join(self._child.slices())
        except SnapshotAbandoned:
            raise MachineFailed(f"the child that hashes the state has failed: {self._failure}") from None
        cpu_s, digest = _REPORT.unpack_from(report)
        return ChildHashes(digest, report[_REPORT.size :], cpu_s)

    def close(self) -> None:
        self._child.close()
