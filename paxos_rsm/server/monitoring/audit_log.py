"""The audit log: which user did what to which key, and whether it was allowed. It has no values and no secrets::

    {"time": "2026-11-23T03:49:10.123Z", "member": "n1", "user": "ann", "action": "put", "key": "a/1",
     "allowed": false, "error": "etcdserver: permission denied", "slot": 4711}

Every member writes the same lines for commands, because the state machine checks them when it applies them. The server
that a client uses writes the lines of reads, logins, and methods that need a role.

A crash loses the newest lines. The next run then writes a line with ``gap``, and those of the commands that it replays
and that the file lacks (``audit_progress.py``). A snapshot from another member leaves a gap too.

A thread writes the file, which can be moved away at any time. The server never waits for it: a command is decided
before its line exists, so a member that waited would only fall behind. If the thread cannot write, or more than
:data:`WAITING_MAX` lines are waiting, lines are lost. The server logs an error, and the next line says how many.
"""

import json
import logging
import math
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from queue import Empty, SimpleQueue
from threading import Thread
from typing import Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import Caller
from paxos_rsm.server.monitoring.audit_progress import (
    AuditPosition,
    AuditProgress,
    last_position,
    read_progress,
    tail_of,
    write_progress,
)
from paxos_rsm.slot_log.datadir.directory import DataDirectory
from paxos_rsm.store.machine import access_commands as access
from paxos_rsm.store.machine import types as kv
from paxos_rsm.util.os.home import with_home
from paxos_rsm.util.os.outputs import AppendedFile

WAITING_MAX = 100_000
"""Maximum number of lines that wait for the disk."""
BATCH_MAX = 1_000
"""Maximum number of lines in one write."""
CLOSE_S = 3.0
"""Seconds that a stopping server waits for the remaining lines."""

ACTIONS: Mapping[type, str] = {
    kv.Range: "get",
    kv.Put: "put",
    kv.DeleteRange: "delete",
    kv.KvCompare: "compare",
    kv.Txn: "txn",
    kv.Compact: "compact",
    kv.LeaseGrant: "lease grant",
    kv.LeaseRevoke: "lease revoke",
    access.SwitchAccessControl: "auth",
    access.AddUser: "user add",
    access.DeleteUser: "user delete",
    access.ChangePassword: "user passwd",
    access.GrantRole: "user grant-role",
    access.RevokeRole: "user revoke-role",
    access.AddRole: "role add",
    access.DeleteRole: "role delete",
    access.GrantPermission: "role grant-permission",
    access.RevokePermission: "role revoke-permission",
}
"""The words of ``etcdctl``. Other commands have no lines: renewed leases, quotas, and logins, which servers write."""

log = logging.getLogger(__name__)


class AuditLog:
    """Queues lines on the event loop, and writes them in a thread.

    Every line is either written or counted as missing. Each counter has only one writer, so no lock is needed.
    """

    def __init__(self, path: str, member: str, clock: Callable[[], float] = time.time) -> None:
        """Raises ConfigError if the file cannot be written."""
        self._path = with_home(path)
        self._member = member
        self._clock = clock
        self._waiting: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
        self._dropped = 0
        """Number of lines that were not queued. Only the event loop changes it."""
        self._is_dropping = False
        """Whether lines were dropped since the queue was last empty."""
        self._lost = 0
        """Number of lines that were not written. Only the thread changes it."""
        self._is_failing = False
        """Whether the last write has failed."""
        self._reported = 0
        """Number of missing lines that the file already reports."""
        self._directory: DataDirectory | None = None
        """Set once the directory records this run."""
        self._recorded = AuditPosition(0, 0)
        """Commands up to here have got their lines in earlier runs."""
        self._position = AuditPosition(0, 0)
        """That of the last command of this run."""
        self._is_replaying = False
        self._is_first_run = False
        """Whether nothing is known of earlier runs. The replay then gets no lines, because it may have them."""
        self._is_synced = False
        """Whether the thread has ended with a durable file."""
        try:
            self._file = AppendedFile(self._path)
        except OSError as error:
            raise ConfigError(f"--audit-log: cannot write {self._path}: {error.strerror}") from None
        self._thread = Thread(target=self._run, name="audit log", daemon=True)
        self._thread.start()

    def resume(self, directory: DataDirectory) -> None:
        """Continues the audit log of the member's last run, and marks the gap if that crashed. Blocks.

        :meth:`command` must then get all commands, also those of the replay, until :meth:`end_replay`.
        """
        progress = read_progress(directory)
        self._directory, self._is_replaying, self._is_first_run = directory, True, progress is None
        if progress is not None:
            self._recorded = progress.position
        if progress is None or progress.is_complete:
            write_progress(directory, AuditProgress(self._recorded, self._now_s(), is_complete=False))
            return
        tail = tail_of(self._path) if self._file.inherited is None else b""
        self._recorded = last_position(tail, self._member, progress)
        if tail and not tail.endswith(b"\n"):
            with suppress(OSError):  # the thread reports it at its first write
                self._file.write(b"\n")
        self._mark_gap("crash")

    def end_replay(self) -> None:
        self._is_replaying = False

    def installing(self, begins: bool) -> None:
        """Marks the gap of the commands that a snapshot replaces."""
        if not begins:
            self._mark_gap("snapshot")

    def _mark_gap(self, cause: str) -> None:
        after_slot = max(self._position, self._recorded).slot
        self._waiting.put(
            {"time": self._clock(), "member": self._member, "gap": cause, "after_slot": after_slot}
        )

    def _now_s(self) -> float:
        """Returns the time, rounded down to milliseconds as in a line."""
        return math.floor(self._clock() * 1000) / 1000

    def command(self, caller: Caller, command: kv.Command, error: kv.KvError | None, slot: int) -> None:
        """Adds a line for a command, or for a read, whose slot is 0."""
        what = described(command)
        if what is None or (caller.is_server and isinstance(command, kv.Compact)):
            return
        self._add_once(caller.user, what, "" if error is None else error.message, slot)

    def edit(self, user: str, path: str, error: str, slot: int) -> None:
        """Adds a line for an edit of a service's state."""
        self._add_once(user, {"action": "edit", "path": path}, error, slot)

    def _add_once(self, user: str, what: Mapping[str, Any], error: str, slot: int) -> None:
        """Omits a replayed command that has got its line in an earlier run."""
        if slot:
            line = self._position.line + 1 if slot == self._position.slot else 1
            self._position = AuditPosition(slot, line)
            if self._position <= self._recorded or (self._is_first_run and self._is_replaying):
                return
        self._add(user, what, error, slot)

    def login(self, user: str, error: str = "") -> None:
        """Adds a line for a login with a password. ``error`` is empty if it succeeded."""
        self._add(user, {"action": "login"}, error)

    def call(self, user: str, method: str, error: str = "") -> None:
        """Adds a line for ``/package.Service/Method``, which needs a role."""
        self._add(user, {"action": method.rpartition(".")[2]}, error)

    def close(self) -> None:
        """Writes all waiting lines. Blocks for at most :data:`CLOSE_S`."""
        self._waiting.put(None)
        self._thread.join(CLOSE_S)
        if self._thread.is_alive():
            log.error("the audit log is blocked; its last lines are lost", extra={"path": str(self._path)})
        elif self._is_synced and self._directory is not None:
            position = max(self._position, self._recorded)
            write_progress(self._directory, AuditProgress(position, self._now_s(), is_complete=True))

    def _add(self, user: str, what: Mapping[str, Any], error: str, slot: int = 0) -> None:
        """Queues a line for the thread, or counts it as dropped if too many are waiting."""
        if self._waiting.qsize() >= WAITING_MAX:
            if not self._is_dropping:
                log.error(
                    "the audit log is blocked; its lines are lost until it works again",
                    extra={"path": str(self._path)},
                )
            self._is_dropping = True
            self._dropped += 1
            return
        if self._is_dropping and self._waiting.empty():
            self._is_dropping = False
        line = {"time": self._clock(), "member": self._member, "user": user, **what, "allowed": not error}
        if error:
            line["error"] = error
        if slot:
            line["slot"] = slot
        if self._is_replaying:
            line["replayed"] = True  # its time is that of the start
        self._waiting.put(line)

    # ---- in the thread -------------------------------------------------------------------------------------

    def _run(self) -> None:
        """Writes queued lines in batches, until :meth:`close` queues None."""
        is_open = True
        while is_open:
            batch = [self._waiting.get()]
            try:
                while batch[-1] is not None and len(batch) < BATCH_MAX:
                    batch.append(self._waiting.get_nowait())
            except Empty:
                pass
            is_open = batch[-1] is not None
            self._write([line for line in batch if line is not None])
        with suppress(OSError):  # the next run marks a gap
            self._file.sync()
            self._is_synced = not self._is_failing
        self._file.close()

    def _write(self, lines: list[dict[str, Any]]) -> None:
        """Writes lines, after one that reports any lost since the last write. Counts them as lost if that fails."""
        missing = self._dropped + self._lost
        if missing > self._reported:
            notice = {"time": self._clock(), "member": self._member, "lost_lines": missing - self._reported}
            lines = [notice, *lines]
        try:
            if lines:
                self._file.write("".join(map(_encoded, lines)).encode("ascii"))
        except OSError as error:
            if not self._is_failing:
                log.error(
                    "cannot write the audit log; its lines are lost until it works again",
                    extra={"path": str(self._path), "reason": error.strerror},
                )
            self._is_failing = True
            self._lost += sum("lost_lines" not in line for line in lines)
        else:
            self._is_failing = False
            self._reported = missing


def described(command: kv.Command | kv.Operation | kv.KvCompare) -> dict[str, Any] | None:
    """Describes a command without values. Returns None if it has no line."""
    action = ACTIONS.get(type(command))
    if action is None:
        return None
    if isinstance(command, kv.Txn):
        parts: Iterable[kv.Operation | kv.KvCompare] = (*command.compare, *command.success, *command.failure)
        return {
            "action": action,
            "operations": [fields for fields in map(described, parts) if fields is not None],
        }
    if isinstance(command, access.SwitchAccessControl):
        return {"action": "auth enable" if command.enable else "auth disable"}
    fields: dict[str, Any] = {"action": action}
    if isinstance(command, access.GrantRole | access.RevokeRole):
        fields["name"] = command.user
    for field in ("name", "role", "id", "revision"):
        value = getattr(command, field, None)
        if value and (field != "revision" or isinstance(command, kv.Compact)):
            fields[field] = value
    keys: Any = command.permission if isinstance(command, access.GrantPermission) else command
    if isinstance(command, access.GrantPermission) and command.permission is not None:
        right = command.permission.right
        fields["right"] = access.Right(right).name.lower() if right in list(access.Right) else right
    for field in ("key", "range_end"):
        value = getattr(keys, field, None)
        if value:
            fields[field] = _text(value)
    return fields


def _text(key: bytes) -> str:
    """Decodes a key. Invalid UTF-8 becomes ``\\xff``, and a backslash is doubled."""
    return key.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")


def _encoded(line: dict[str, Any]) -> str:
    when = datetime.fromtimestamp(line["time"], UTC).isoformat(timespec="milliseconds")
    return json.dumps({**line, "time": when.replace("+00:00", "Z")}) + "\n"
