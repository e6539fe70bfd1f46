"""The Maintenance service: status, alarms, hashes, backups and changes of the leader, as in etcd.

- *Status* answers from local knowledge, even without a leader. ``dbSizeInUse`` is the size that the quota counts.
  ``dbSize`` is the size of the log on disk, but not less than that, because etcdctl shows the difference as unused.
- *Alarm* lists the present alarms. NOSPACE: the store has reached its quota and refuses puts, on all members. CORRUPT:
  the state of a member differs from that of a majority (slot_log/replica/checks/comparison.py). These end with their
  cause. An alarm that a person sets has the same effect as in etcd, until a person ends it.
- *Defragment* does nothing: the state is in memory, and our files have no holes.
- *Downgrade* accepts no target version, because earlier versions may not read our files.
- *Hash* covers the whole state of this server, *HashKV* the store up to a revision (``kv_hash.py``).
- *MoveLeader* must be sent to the leader. It returns when the other member leads.
- *Snapshot* streams a backup. Under etcd's name of the service it is etcd's database file
  (``store/etcd_files/etcd_database.py``), which etcd's tools restore. Under ours, which ``paxos-rsm`` uses, it is in
  our format (``slot_log/datadir/backup_format.py``). A caller may name the slot, to compare the states of two members.
"""

import asyncio
import hashlib
import re
import time
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import chain, tee

from paxos_rsm._version import __version__
from paxos_rsm.calls.callers.identity import SERVER, status_of
from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.calls.leadership import NO_LEADER
from paxos_rsm.calls.pace import paced
from paxos_rsm.errors import PaxosRsmError, ResourceExhausted
from paxos_rsm.machines.failures import calling, guarded_slices
from paxos_rsm.machines.slices import Slices, SnapshotAbandoned, cut, wait_of
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.admin.admin_service import is_learner, leader_of
from paxos_rsm.server.etcd.kv_hash import hash_at, hash_of, revision_error, snapshot_of
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.slot_log.datadir.backup_format import (
    END,
    SLICE_HEAD,
    BackupHead,
    encode_head,
    padding,
)
from paxos_rsm.slot_log.datadir.identity import handed_down
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.codec import encode_command
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import SetAlarm
from paxos_rsm.util.structs import record
from paxos_rsm.v1 import maintenance_pb2 as pb
from paxos_rsm.v1.kv_pb2 import ResponseHeader

ETCD_VERSION = "3.7.1"
"""Version of etcd's API, from which tools choose their requests. Admin.Status has our own version."""

MINOR_VERSION = "3.7.0"
"""Version of the cluster and of the storage, as etcd reports them: without the patch level."""


TARGET_VERSION = re.compile(r"[0-9]+\.[0-9]+(\.[0-9]+([-+][0-9A-Za-z.+-]*)?)?")
"""Target of a downgrade: a semantic version, or its first two numbers."""

DISK_FULL = "no space left on this member's disk: it neither votes nor leads until you free some"
"""One of the errors in a member's status."""

SNAPSHOT_VERSION = f"paxos_rsm {__version__}"
"""Version in our backups, which etcdctl 3.6 would print. It shows that etcd cannot restore them."""

REMOVED_MAX = 16
"""Maximum number of removed members in the head of a backup."""

BLOB_BYTES = 64 * 1024

PROGRESS_S = 0.25
"""Seconds without data after which a backup that makes progress sends an empty blob."""

SLICE_BYTES_MAX = 1 << 31

SNAPSHOTS_MAX = 4
"""Maximum number of snapshots that are read at once. Each keeps overwritten data in memory."""

SLOT_WAIT_S = 2.0
"""Maximum seconds for which a request for a snapshot waits for its slot."""

BACKUP_INTERVAL_MAX_S = 10 * 365 * 86400
"""Maximum seconds until the next regular backup. It keeps the due time within the range of a timestamp."""


@record
class _BackupViews:
    """The state at one slot, for the two passes of a backup. Its size must be known before the first byte is sent."""

    slot: int
    source: Slices
    """The snapshot to wait for, and to close."""
    to_measure: Iterator[bytes]
    to_send: Iterator[bytes]

    def close(self) -> None:
        self.source.close()


class MaintenanceService:
    """The methods of the service. All but HashKV support any state machine."""

    def __init__(
        self, replica: ReplicaHandle, hosting: Hosting, calls: EtcdCalls, ancestors: tuple[int, ...] = ()
    ) -> None:
        self._ancestors = ancestors
        self._replica = replica
        self._hosting, self._machine, self._store = hosting, hosting.machine, hosting.store
        self._calls = calls
        self._headers = calls.headers
        self.member_id = calls.headers.member_id
        self.read_index = calls.read_index
        self.catch_up = calls.catch_up
        self._hashing = asyncio.Lock()
        """One hash at a time, because each holds a view of the state."""
        self._snapshots = 0
        self.backup_at = 0.0
        """When this server last learned of a backup; 0 if it has not since its start."""
        self.backup_due_at = 0.0
        """When the next regular backup is due; 0 if no client has announced one since the start."""
        self.backup_is_unloadable = False
        """Whether the user's ``load`` has failed on the last backup on which a client has tested it."""

    # ---- status and alarms ---------------------------------------------------------------------------------

    async def Alarm(self, request: pb.AlarmRequest, call: ServerCall) -> pb.AlarmResponse:
        if self._store is not None:
            await self.read_index(call)
        if request.action == pb.AlarmRequest.GET:
            alarms = [each for each in self.alarms() if request.alarm in (pb.NONE, each.alarm)]
        else:
            alarms = await self._set_alarm(request, call)
        return pb.AlarmResponse(header=self._headers.make(), alarms=alarms)

    async def _set_alarm(self, request: pb.AlarmRequest, call: ServerCall) -> list[pb.AlarmMember]:
        """Sets or clears an alarm. Returns it as a list of one, or an empty list if nothing has changed."""
        store, is_set = self._store, request.action == pb.AlarmRequest.ACTIVATE
        alarm = request.memberID, request.alarm
        if store is None or request.alarm not in (pb.NOSPACE, pb.CORRUPT):
            return []
        if not is_set and alarm not in store.alarms:
            return []
        caller = self._calls.identities.caller(call) or SERVER
        self._calls.response(await self._calls.submit_as(caller, encode_command(SetAlarm(*alarm, is_set))))
        member = pb.AlarmMember(memberID=request.memberID, alarm=request.alarm)
        return [member] if is_set or member not in self.alarms() else []

    @property
    def serves_despite_alarm(self) -> bool:
        """Whether this member of a service or a raw state machine answers calls although states differ."""
        return self._store is None and not self._replica.is_repairing

    def alarms(self) -> list[pb.AlarmMember]:
        """Returns the present alarms by kind and member, according to this server."""
        status = self._replica.status()
        members = status.configuration.members if status.configuration is not None else ()
        all_members = {member.member_id for member in members} or {self.member_id}
        corrupt = [member.member_id for member in members if member.incarnation in status.divergent]
        active = {(int(pb.CORRUPT), member_id) for member_id in corrupt}
        if self._store is not None:
            active |= {(alarm, member_id) for member_id, alarm in self._store.alarms}
            if self._store.is_over_quota:
                active |= {(int(pb.NOSPACE), member_id) for member_id in all_members}
        return [
            pb.AlarmMember(memberID=member_id, alarm=pb.AlarmType.ValueType(alarm))
            for alarm, member_id in sorted(active)
        ]

    async def Status(
        self, _request: pb.EndpointStatusRequest, _call: ServerCall
    ) -> pb.EndpointStatusResponse:
        return self.status()

    def status(self) -> pb.EndpointStatusResponse:
        status, store = self._replica.status(), self._store
        leader = leader_of(status)
        errors = [] if status.leader else [NO_LEADER.message]
        if status.disk_full:
            errors.append(DISK_FULL)
        errors += [
            f"memberID:{each.memberID} alarm:{pb.AlarmType.Name(each.alarm)} " for each in self.alarms()
        ]
        used_bytes = store.state_bytes if store is not None else status.log_bytes
        return pb.EndpointStatusResponse(
            header=self._headers.make(),
            version=ETCD_VERSION,
            dbSize=max(status.log_bytes, used_bytes),
            dbSizeInUse=used_bytes,
            dbSizeQuota=store.quota_bytes if store is not None else 0,
            leader=leader.member_id if leader is not None else 0,
            raftIndex=status.decided_slot,
            raftTerm=status.ballot.round,
            raftAppliedIndex=status.applied_slot,
            isLearner=is_learner(status, self.member_id),
            storageVersion=MINOR_VERSION,
            downgradeInfo=pb.DowngradeInfo(),
            errors=errors,
        )

    @property
    def farthest_ms(self) -> int:
        """The round trip to the farthest member. 0 if all are near."""
        return self._replica.status().farthest_ms

    async def Defragment(self, _request: pb.DefragmentRequest, _call: ServerCall) -> pb.DefragmentResponse:
        return pb.DefragmentResponse(header=self._headers.make())

    async def MoveLeader(self, request: pb.MoveLeaderRequest, _call: ServerCall) -> pb.MoveLeaderResponse:
        status = self._replica.status()
        if status.role != "leader" or status.configuration is None:
            raise StatusError(StatusCode.FAILED_PRECONDITION, "etcdserver: not leader")
        member = status.configuration.by_member_id(request.targetID)
        if member is None or member.learner:
            raise StatusError(StatusCode.FAILED_PRECONDITION, "etcdserver: bad leader transferee")
        successor = member.incarnation
        if successor != status.leader and await self._replica.admin.hand_over(successor) != successor:
            raise StatusError(
                StatusCode.UNAVAILABLE, "etcdserver: request timed out, leader transfer took too long"
            )
        return pb.MoveLeaderResponse(header=self._headers.make())

    async def Downgrade(self, request: pb.DowngradeRequest, call: ServerCall) -> pb.DowngradeResponse:
        """Refuses every target version. As in etcd, cancelling succeeds although nothing is in progress."""
        is_cancel = request.action == pb.DowngradeRequest.CANCEL
        if not is_cancel and TARGET_VERSION.fullmatch(request.version) is None:
            raise StatusError(
                StatusCode.INVALID_ARGUMENT, "etcdserver: wrong downgrade target version format"
            )
        await self.read_index(call)
        if is_cancel:
            return pb.DowngradeResponse(header=self._headers.make(), version=MINOR_VERSION.removesuffix(".0"))
        raise StatusError(StatusCode.INVALID_ARGUMENT, "etcdserver: invalid downgrade target version")

    # ---- hashes --------------------------------------------------------------------------------------------

    async def Hash(self, _request: pb.HashRequest, _call: ServerCall) -> pb.HashResponse:
        async with self._hashing:
            while True:  # starts again if a child process fails to dump the state
                with suppress(SnapshotAbandoned), closing(self._snapshot()) as slices:
                    header = self._headers.make()
                    await _until_ready(slices)
                    return pb.HashResponse(header=header, hash=await hash_of(slices))

    async def HashKV(self, request: pb.HashKVRequest, _call: ServerCall) -> pb.HashKVResponse:
        store = self._store
        if store is None:
            raise StatusError(
                StatusCode.UNIMPLEMENTED,
                f"this server runs the state machine {self._hosting.name}, not the key-value store, so it "
                "has no revisions; compare the servers by Hash, or by the digest of Admin.Status",
            )
        async with self._hashing:
            error = revision_error(store, request.revision)
            if error is not None:
                raise status_of(error)
            header, compacted = self._headers.make(), store.compacted_revision
            checksum = await hash_at(store, request.revision)
        return pb.HashKVResponse(
            header=header,
            hash=checksum,
            compact_revision=compacted,
            hash_revision=request.revision if request.revision > 0 else header.revision,
        )

    # ---- snapshots -----------------------------------------------------------------------------------------

    async def Snapshot(self, request: pb.SnapshotRequest, call: ServerCall) -> None:
        if self._snapshots >= SNAPSHOTS_MAX:
            raise ResourceExhausted(
                f"{self._snapshots} snapshots are already being read from this server; retry later"
            )
        self._snapshots += 1
        try:
            # A server that has lost its files may have the only copy in its memory.
            await self._calls.require(
                call, is_root=True, needs_leader=not self._replica.status().repair_error
            )
            if self._store is not None and call.path.startswith("/etcdserverpb."):
                await self._send_database(call, self._store)
            else:
                await self._back_up(call, request.slot)
        finally:
            self._snapshots -= 1
        # etcdctl never reports that it has kept the file.
        if not request.is_not_counted:
            self.count_backup()

    def count_backup(self, every_s: int = 0) -> None:
        """Records a backup. ``every_s`` announces the next one. Without it, an announced backup stays due."""
        self.backup_at = time.time()
        if every_s:
            self.backup_due_at = self.backup_at + min(every_s, BACKUP_INTERVAL_MAX_S)

    def _snapshot(self) -> Slices:
        """Returns the slices of the current state. Raises Unavailable while it is replaced, and MachineFailed."""
        self._replica.require_state()
        slot = self._replica.state.applied_slot
        with calling(self._machine, "snapshot", slot):
            slices = self._replica.timed_dump(partial(snapshot_of, self._machine))
        close = slices.close if isinstance(slices, Slices) else lambda: None
        return Slices(guarded_slices(self._machine, slot, slices), close, wait_of(slices))

    async def _back_up(self, call: ServerCall, wanted_slot: int) -> None:
        """Sends the state after a slot, or with 0 the current one. Starts again if a child process fails to dump it."""
        while True:
            if wanted_slot and self._store is None:
                views = await self._views_at(wanted_slot)
            else:
                views = self._current_views()
            with suppress(SnapshotAbandoned), closing(views):
                return await self._send_backup(call, views)

    def _current_views(self) -> _BackupViews:
        slot = self._replica.state.applied_slot
        source = self._snapshot()
        if self._hosting.copies_state:
            to_measure, to_send = tee(source)
            return _BackupViews(slot, source, to_measure, to_send)
        # A streamed state gets a second view, because keeping the encoded data would need its memory a second time.
        return _BackupViews(slot, source, source, self._snapshot())

    async def _views_at(self, wanted_slot: int) -> _BackupViews:
        """Fails without a dump if the server misses the slot, because a useless dump would still block it."""
        applied_slot = self._replica.state.applied_slot
        if wanted_slot == applied_slot:
            return self._current_views()
        views: asyncio.Future[_BackupViews] = asyncio.Future()

        def applied(slot: int) -> None:
            if slot == wanted_slot and not views.done():
                try:
                    views.set_result(self._current_views())
                except Exception as error:  # fails this call, not the turn
                    views.set_exception(error)

        if wanted_slot > applied_slot:
            with self._replica.watching_slots(applied):
                await asyncio.wait([views], timeout=SLOT_WAIT_S)
        if not views.done():
            raise StatusError(StatusCode.OUT_OF_RANGE, f"this server is not at slot {wanted_slot}")
        return views.result()

    def _ancestor_ids(self) -> tuple[int, ...]:
        configuration = self._replica.status().configuration
        return handed_down(self._ancestors, 0 if configuration is None else min(configuration.everybody))

    async def _send_backup(self, call: ServerCall, views: _BackupViews) -> None:
        """Streams a backup in our own format."""
        header = self._headers.make()
        keys = len(self._store) if self._store is not None else None
        configuration = self._replica.status().configuration
        # The head holds only a few members. The first removed member stays the same, however often the cluster moves.
        members = (
            (*configuration.removed[:1], *sorted(configuration.nodes), *configuration.removed[1:REMOVED_MAX])
            if configuration
            else ()
        )
        state_bytes = len(END)

        def measure() -> Iterator[bytes]:
            nonlocal state_bytes
            for piece in views.to_measure:
                state_bytes += SLICE_HEAD.size + len(piece) if piece else 0
                yield b""

        await _until_ready(views.source)
        async for _ in _blobs(measure()):
            progress = pb.SnapshotResponse(
                header=header, remaining_bytes=state_bytes, version=SNAPSHOT_VERSION
            )
            await call.write(progress.SerializeToString())
        head = encode_head(
            BackupHead(
                state_bytes,
                self._headers.cluster_id,
                self.member_id,
                views.slot,
                header.revision,
                self._hosting.name,
                keys,
                ancestors=self._ancestor_ids(),
                incarnations=tuple(node & 0xFFFF_FFFF for node in members),
                machine_version=self._hosting.version_in_backup(self._replica.state.cluster_version),
            )
        )
        end = END + padding(state_bytes)
        size = len(head) + state_bytes + len(end) - len(END)
        await self._send(call, header, SNAPSHOT_VERSION, size, chain((head,), _framed(views.to_send), (end,)))

    async def _send_database(self, call: ServerCall, store: KeyValueMachine) -> None:
        from paxos_rsm.store.etcd_files.etcd_database import DatabaseWriter  # few servers need it

        status, header = self._replica.status(), self._headers.make()
        with closing(store.view()) as view:
            clusters = self._headers.cluster_id, *self._ancestor_ids()
            database = DatabaseWriter(store, view, status.applied_slot, status.ballot.round, clusters)
            async for _ in paced(database.plan()):
                pass
            pages = cut(database.pages(), BLOB_BYTES)
            await self._send(call, header, MINOR_VERSION, database.size, pages)

    async def _send(
        self, call: ServerCall, header: ResponseHeader, version: str, size: int, pieces: Iterable[bytes]
    ) -> None:
        """Streams a file of ``size`` bytes, and its SHA-256."""
        hashed, remaining = hashlib.sha256(), size
        async for blob in _blobs(pieces):
            hashed.update(blob)
            remaining -= len(blob)
            response = pb.SnapshotResponse(
                header=header, remaining_bytes=max(0, remaining), blob=blob, version=version
            )
            await call.write(response.SerializeToString())
        if remaining:
            raise PaxosRsmError(
                f"the state machine {self._hosting.name} returned two snapshots of one state whose sizes differ by "
                f"{-remaining} bytes; do not use what was sent"
            )
        response = pb.SnapshotResponse(header=header, blob=hashed.digest(), version=version)
        await call.write(response.SerializeToString())


async def _until_ready(slices: Slices) -> None:
    while slices.wait is not None and not await asyncio.to_thread(slices.wait):
        pass


def _framed(slices: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the slices, each after its length. Yields an empty piece to let other tasks run."""
    for each in slices:
        if len(each) >= SLICE_BYTES_MAX:
            raise PaxosRsmError(f"a slice has {len(each)} bytes: return slices of at most a few megabytes")
        yield SLICE_HEAD.pack(len(each)) + each if each else each


async def _blobs(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    """Cuts pieces into blobs of at most BLOB_BYTES. Lets other tasks run after each piece.

    During a long run of empty pieces, empty blobs show the client that the backup has not stalled.
    """
    now = asyncio.get_running_loop().time
    sent_at = now()
    for piece in pieces:
        if piece or now() - sent_at >= PROGRESS_S:
            for start in range(0, len(piece) or 1, BLOB_BYTES):
                yield piece[start : start + BLOB_BYTES]
            sent_at = now()
        await asyncio.sleep(0)
