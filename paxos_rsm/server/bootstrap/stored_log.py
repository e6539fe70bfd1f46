"""Reads the log and the saved states of a raw state machine without a server, for ``paxos-rsm replay``."""

import os
import secrets
from dataclasses import replace
from pathlib import Path

from paxos_rsm.errors import ConfigError, DirectoryUnusable, SnapshotDamaged
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.kinds import RAW_KINDS
from paxos_rsm.machines.pausing import CodeHistory, LoggedTerms
from paxos_rsm.paxos.types import Slot
from paxos_rsm.server.bootstrap.code_file import read_record_of_log, recorded_raw_class
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.server.bootstrap.machine_kind import check_start
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.slot_log.datadir.backup_format import BackupHead
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.slot_log.datadir.dry_files import DryFiles
from paxos_rsm.slot_log.datadir.identity import handed_down, read_identity
from paxos_rsm.slot_log.datadir.owners import check_owners


def open_unchanged(path: Path) -> DataDirectory:
    """Opens and locks a data directory, and discards all writes. Raises the errors of :meth:`DataDirectory.open`."""
    files = DryFiles()
    check_owners(path, os.R_OK)
    me = read_identity(files, str(path))
    if me is None:
        raise DirectoryUnusable(f"{path} has no file `identity`. Give the --data-dir of a server, or a copy")
    return DataDirectory.open(
        path,
        files,
        cluster_id=me.cluster_id,
        member_id=me.member_id,
        name=me.name,
        draw_bits=secrets.randbits,
    )


class StoredLog:
    """The reach of a data directory: the log has every slot after each of ``bases``, up to ``last_slot``.

    The record that a slot is decided reaches the disk with a later write. So after a crash, the failing command and the
    last acknowledged ones are only *accepted*. The reach therefore includes accepted slots, up to the first hole.
    """

    def __init__(self, directory: DataDirectory) -> None:
        """Reads the saved states to check them. Raises ConfigError for the store or objects, and StorageError."""
        self.directory = directory
        kind = directory.identity.machine_kind
        recovered = directory.recovered
        # Releases up to 0.5.0 record only the class.
        if not (kind in RAW_KINDS if kind else recorded_raw_class(directory)):
            if not (recovered.slots or recovered.compacted_through):
                raise ConfigError(f"{directory.path} has an empty log, as it has right after a restore")
            raise ConfigError(
                f"{directory.path} has no log of a raw state machine. For the key-value store and objects, see the "
                "commands `log`, `undelete` and `object dump`"
            )
        self.damage = list(directory.snapshots.damaged)
        """The errors of the saved states that cannot be used."""
        saved = 0, *(info.slot for info in directory.snapshots.infos())
        self.bases = [slot for slot in saved if slot >= recovered.compacted_through and self._is_intact(slot)]
        """The slots of the usable states, oldest first. 0 is the state before slot 1."""
        if not self.bases:
            raise SnapshotDamaged(f"the snapshot before the log in {directory.path} is missing or damaged")
        self.decided_slot = self.last_slot = recovered.decided_through
        while self.last_slot + 1 in recovered.slots:
            self.last_slot += 1

    def _is_intact(self, slot: Slot) -> bool:
        try:
            if slot:
                for _ in self.directory.snapshots.read(slot)[1]:
                    pass
            else:
                self.directory.initial()
        except SnapshotDamaged as error:
            self.damage.append(error)
            return False
        return True

    def check(self, machine: StateMachine) -> bool:
        """Returns whether the code is known to be the server's. Raises ConfigError for another class or kind."""
        hosting = hosting_of(machine)
        if hosting.kind not in RAW_KINDS:
            raise ConfigError(f"--machine must name a raw state machine, and {hosting.name} is not one")
        recorded = recorded_raw_class(self.directory)
        name = type(machine).__name__
        if recorded and recorded.rpartition(".")[2] != name:  # the module may have been __main__
            raise ConfigError(f"the state machine {recorded} wrote this log, but --machine names {name}")
        check_start(self.directory, hosting)
        try:
            return MachineCode(self.directory, self.directory.files, [machine]).check(may_have_moved=True)
        except ConfigError:  # a server would refuse this change
            return False

    def admit(self, terms: LoggedTerms) -> None:
        """Lets any code of a fitting version execute this log, with the defaults of the release that wrote it."""
        record = read_record_of_log(self.directory.files, self.directory)
        is_inherited = record is not None and record.has_inherited_code
        terms.history = CodeHistory.INHERITED if is_inherited else CodeHistory.UNKNOWN
        terms.admits_changed_code = True

    def backup_head(self, machine: StateMachine, slot: Slot) -> BackupHead:
        """Describes a backup of this cluster. Its lineage lets running clients follow a restore."""
        me = self.directory.identity
        ancestors = handed_down(me.ancestors, me.incarnation)
        hosting = hosting_of(machine)
        head = BackupHead(0, me.cluster_id, me.member_id, slot, 0, hosting.name, ancestors=ancestors)
        return replace(head, machine_version=hosting.version_in_backup(me.machine_version))
