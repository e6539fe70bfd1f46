"""Summarizes the content of log entries for ``Admin.Log``.

A summary has only the fields that this module copies by name. So values, arguments, effects, passwords and tokens stay
on the server, even those of a command that is added later.
"""

from collections.abc import Iterator
from typing import Any

from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.calls.pace import Pace
from paxos_rsm.machines.base import CLOCK, NewForm, Timeout
from paxos_rsm.machines.frames import BadFrame, Frame
from paxos_rsm.machines.seeds import SEED
from paxos_rsm.machines.sessions import FRAME_INDEX_BITS
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.types import Batch, Slot, split_frames
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1.admin_pb2 import LoggedCommand

STEP_COMMANDS = 200
"""Commands that are summarized without a pause for other tasks."""
ROUTINE_OPS = frozenset({"padding", "mark", "keep_alive", "lease_keep_alive", "lease_checkpoint", "notice"})
"""Operations that are shown only on request."""

OPS = {"range": "get", "delete_range": "del", "auth_token": "login"}
"""Operations whose names differ from their fields in KvCommand."""
SUBJECTS = {
    **dict.fromkeys(("lease_grant", "lease_revoke", "lease_keep_alive"), "{0.ID:016x}"),
    **dict.fromkeys(("user_add", "user_delete", "user_change_password"), "{0.name}"),
    **dict.fromkeys(("role_add", "role_grant_permission"), "{0.name}"),
    **dict.fromkeys(("role_delete", "role_revoke_permission"), "{0.role}"),
    "user_grant_role": "{0.user} {0.role}",
    "user_revoke_role": "{0.name} {0.role}",
    "auth_token": "{0.user}",
    "compact": "{0.revision}",
}
"""Formats of a request's subject, by its field in KvCommand."""


class BatchSummarizer:
    """Decodes batches in short steps, because one batch can have tens of thousands of commands."""

    def __init__(self, hosting: Hosting) -> None:
        self._hosting = hosting
        self._has_store = hosting.store is not None
        interfaces = hosting.interfaces
        self._notices = set() if interfaces.versioned is None else {CLOCK, *interfaces.versions}
        self._has_seeds = interfaces.seeded is not None
        self._pace = Pace()
        self._count = 0

    async def summarize(self, slot: Slot, batch: Batch, *, with_routine: bool) -> list[LoggedCommand]:
        summaries = []
        for index, data in enumerate(split_frames(batch.data)):
            await self._pause_if_due()
            frame = decode_frame(data)
            if isinstance(frame, BadFrame):
                summaries.append(LoggedCommand(op="command", size_bytes=len(data)))
                continue
            user = frame.caller.user if frame.caller else ""
            for seq, command in enumerate(frame.commands, frame.first_seq):
                summary = await self._command(command)
                summary.session, summary.seq, summary.user = frame.session, seq % 2**64, user
                summaries.append(summary)
            for timeout in frame.timeouts:
                await self._pause_if_due()
                if not (self._has_seeds and timeout.timer == SEED):
                    summaries.append(self._timeout(timeout))
            if not frame.commands and not frame.timeouts:
                op, session = _control(frame, slot << FRAME_INDEX_BITS | index)
                summaries.append(LoggedCommand(op=op, session=session, user=user))
        return [each for each in summaries if with_routine or each.op not in ROUTINE_OPS]

    async def _pause_if_due(self) -> None:
        self._count += 1
        if not self._count % STEP_COMMANDS:
            await self._pace.step()

    def _timeout(self, timeout: Timeout) -> LoggedCommand:
        if timeout.timer in self._notices:
            return LoggedCommand(op=self._hosting.new_form_op if isinstance(timeout, NewForm) else "notice")
        if self._has_store and timeout.timer > 0:  # the timers of objects are negative
            return LoggedCommand(op="lease_expire", subject=f"{timeout.timer:016x}")
        return LoggedCommand(op="timer")

    async def _command(self, data: bytes) -> LoggedCommand:
        summary = None
        if (parts := self._hosting.split_txn(data)) is not None:
            txn, calls = parts
            if (summary := await self._store_command(txn)) is not None:
                summary.success.extend([await self._call(call) for call in calls])
        elif self._has_store and not data.startswith(b"\0"):
            summary = await self._store_command(data)
        return await self._call(data) if summary is None else summary

    async def _call(self, data: bytes) -> LoggedCommand:
        """Summarizes a call of an object or a service. Of any other command, it reveals only the size."""
        await self._pause_if_due()
        if method := self._hosting.method_in(data):
            return LoggedCommand(op="call", subject=method, caller=self._hosting.caller_in(data))
        if attribute := self._hosting.edited_in(data):
            return LoggedCommand(op="edit", subject=attribute, caller=self._hosting.caller_in(data))
        if (step := self._hosting.task_step_in(data)) is not None:
            op, subject = step
            return LoggedCommand(op=op, subject=subject)
        return LoggedCommand(op="command", size_bytes=len(data))

    async def _store_command(self, data: bytes) -> LoggedCommand | None:
        try:
            command = kv_pb2.KvCommand.FromString(data)
        except DECODE_ERRORS:
            return None
        return await self._request(command)

    async def _request(self, wrapper: kv_pb2.KvCommand | kv_pb2.RequestOp) -> LoggedCommand:
        await self._pause_if_due()
        if (field := wrapper.WhichOneof("request")) is None:
            return LoggedCommand(op="command", size_bytes=wrapper.ByteSize())
        request: Any = getattr(wrapper, field)
        kind = field.removeprefix("request_")
        summary = LoggedCommand(op=OPS.get(kind, kind), subject=SUBJECTS.get(kind, "").format(request))
        if kind == "put":
            summary.key = request.key
            if not request.ignore_value:
                summary.size_bytes = len(request.value)
        elif kind in ("range", "delete_range"):
            summary.key, summary.range_end = request.key, request.range_end
        elif kind == "lease_grant" and not request.ID:
            summary.subject = ""  # the store chooses the ID when it applies the command
        elif kind == "txn":
            summary.conditions = len(request.compare)
            summary.success.extend([await self._request(each) for each in request.success])
            summary.failure.extend([await self._request(each) for each in request.failure])
        return summary


def _control(frame: Frame, new_session: int) -> tuple[str, int]:
    """Returns the operation and the session of a frame without commands and timeouts."""
    if frame.register is not None:
        return "open_session", new_session
    if frame.expire is not None:
        return "close_session", frame.expire.session
    if frame.session:
        return "keep_alive", frame.session
    if frame.checkpoint:
        return "lease_checkpoint", 0
    return "effect_part" if frame.effects else "mark" if frame.first_seq else "padding", 0


def member_changes(
    before: Configuration | None, after: Configuration, latest: Configuration
) -> list[LoggedCommand]:
    """Summarizes a new configuration. If the previous one is unknown or has the same members, lists the members."""

    def name_of(member: Member) -> str:
        # A new member has no name until it joins.
        return member.name or (latest.by_member_id(member.member_id) or member).name or member.peer_url

    changes = () if before is None else _differences(before, after)
    summaries = [LoggedCommand(op=op, subject=name_of(member)) for op, member in changes]
    return summaries or [LoggedCommand(op="members", subject=", ".join(sorted(map(name_of, after.members))))]


def _differences(before: Configuration, after: Configuration) -> Iterator[tuple[str, Member]]:
    for member in before.members:
        if after.by_member_id(member.member_id) is None:
            yield "remove_member", member
    for member in after.members:
        earlier = before.by_member_id(member.member_id)
        if earlier is None:
            yield "add_member", member
        elif earlier.incarnation != member.incarnation:
            yield "replace_member" if earlier.incarnation else "join_member", member
        elif earlier != member:
            yield "promote_member" if earlier.learner and not member.learner else "update_member", member
