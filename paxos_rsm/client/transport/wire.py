"""Encodes the most frequent messages of a session."""

from collections.abc import Iterable
from typing import Any

from paxos_rsm.net.services import path_of
from paxos_rsm.util.varint import tag, varint
from paxos_rsm.v1 import session_pb2 as pb
from paxos_rsm.v1.kv_pb2 import KvCommand, PutRequest

SESSION_METHOD = path_of("Session/Stream")

FRAME_HEAD_BYTES_MAX = 3 * 11
"""Maximum size of ``session``, ``first_seq`` and ``received_below``: a tag and up to ten bytes each."""

COMMAND_OVERHEAD_BYTES = 6
"""Size of a command's tag and length in a frame, for commands below 2**35 bytes."""

COMMAND_PUT = tag(KvCommand.PUT_FIELD_NUMBER)
PUT_KEY, PUT_VALUE = tag(PutRequest.KEY_FIELD_NUMBER), tag(PutRequest.VALUE_FIELD_NUMBER)


def put_command(key: bytes, value: bytes) -> bytes:
    """Encodes a ``KvCommand{put}`` without a lease or flags by hand (ADR 16). kv/commands.py encodes the others."""
    put = PUT_KEY + varint(len(key)) + key
    if value:
        put += PUT_VALUE + varint(len(value)) + value
    return COMMAND_PUT + varint(len(put)) + put


def submit_message(
    session: int, first_seq: int, received_below: int, commands: list[bytes], traceparents: Iterable[str] = ()
) -> bytes:
    """Encodes a ``ClientMessage{submit}`` with one frame of commands."""
    frame = pb.Frame(session=session, first_seq=first_seq, received_below=received_below, commands=commands)
    submit = pb.Submit(frame=frame.SerializeToString(), traceparents=traceparents)
    return pb.ClientMessage(submit=submit).SerializeToString()


def read_message(
    read_id: int, serializable: bool, cluster_id: int, requests: list[bytes], **more: Any
) -> bytes:
    """Encodes a ``ClientMessage{read}`` with a batch of queries. ``more`` has further fields of the Read."""
    read = pb.Read(id=read_id, serializable=serializable, cluster_id=cluster_id, requests=requests, **more)
    return pb.ClientMessage(read=read).SerializeToString()
