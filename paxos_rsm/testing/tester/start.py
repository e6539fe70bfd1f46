"""Turns the arguments of ServiceTester into the state with which its instances begin."""

import os
import time
from collections.abc import Sequence
from os import PathLike

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.seeds import SEED_BYTES
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.machine.snapshots import snapshot_of_dump, split_snapshot
from paxos_rsm.testing.inspection.saved_state import read_backup_at
from paxos_rsm.testing.inspection.trial import check_same_class
from paxos_rsm.util.structs import record


@record
class TesterStart:
    time_ms: int
    seed: bytes
    """Empty if the test has chosen the time. Its IDs are then the same in each run, and in each release."""
    snapshot: Sequence[bytes] | None = None
    """None leaves the instances as their class creates them."""


@record
class StartArguments:
    """What the user has passed. ServiceTester documents each field."""

    time_ms: int | None
    dump: bytes | None
    dump_version: int | None
    backup: str | PathLike[str] | None

    def start_of(self, machine: ServiceMachine) -> TesterStart:
        """Raises ConfigError, and for a backup also SnapshotDamaged and OSError."""
        self._check()
        seed = os.urandom(SEED_BYTES) if self.time_ms is None else b""
        if self.backup is not None:
            return self._start_from_backup(machine, self.backup, seed)
        time_ms = int(time.time() * 1000 if self.time_ms is None else self.time_ms)
        if self.dump is None:
            return TesterStart(time_ms, seed)
        version = self.dump_version or machine.code_version
        return TesterStart(time_ms, seed, snapshot_of_dump(self.dump, version, time_ms, seed))

    def _check(self) -> None:
        if self.dump is not None and self.backup is not None:
            raise ConfigError("give either dump or backup, not both")
        if self.dump is not None and not isinstance(self.dump, bytes):
            raise ConfigError(
                f"dump must be bytes, not {type(self.dump).__name__}. Read its file with read_bytes()"
            )
        if self.dump_version is not None and (self.dump is None or self.dump_version < 1):
            raise ConfigError("dump_version needs a dump, and must be at least 1")
        if self.backup is not None and not isinstance(self.backup, str | PathLike):
            raise ConfigError(f"backup must be the path of a file, not {type(self.backup).__name__}")

    def _start_from_backup(
        self, machine: ServiceMachine, path: str | PathLike[str], seed: bytes
    ) -> TesterStart:
        saved = read_backup_at(path)
        check_same_class(machine, saved)
        head, _ = split_snapshot(saved.slices)
        time_ms = head.time_ms if self.time_ms is None else int(self.time_ms)
        if time_ms < head.time_ms:
            raise ConfigError(
                f"time_ms is before the backup's time, {head.time_ms}. The logged time never decreases"
            )
        return TesterStart(time_ms, seed, saved.slices)
