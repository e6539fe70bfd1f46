"""Encodes the most frequent messages by hand, which is several times as fast as the generated classes.

The constants are tags of session.proto and kv.proto: ``field number * 8 + wire type``, with wire type 0 for a varint
and 2 for bytes with a length.
"""

from collections.abc import Iterable

from paxos_rsm.rpc.services import path_of
from paxos_rsm.util.varint import varint

SESSION_METHOD = path_of("Session/Stream")

FRAME_HEAD_BYTES_MAX = 3 * 11
"""Maximum size of ``session``, ``first_seq`` and ``received_below``: a tag and up to ten bytes each."""

COMMAND_OVERHEAD_BYTES = 6
"""Size of a command's tag and length in a frame, for commands below 2**35 bytes."""

CLIENT_SUBMIT = b"\x12"
CLIENT_READ = b"\x1a"
SUBMIT_FRAME = b"\x0a"
SUBMIT_TRACEPARENT = b"\x12"
FRAME_SESSION = b"\x08"
FRAME_FIRST_SEQ = b"\x10"
FRAME_RECEIVED_BELOW = b"\x18"
FRAME_COMMAND = b"\x22"
READ_ID = b"\x08"
READ_SERIALIZABLE = b"\x10\x01"
READ_REQUEST = b"\x1a"
READ_CLUSTER_ID = b"\x20"
READ_TRACEPARENT = b"\x2a"
READ_WAIT_MS = b"\x30"
COMMAND_PUT = b"\x12"
PUT_KEY = b"\x0a"
PUT_VALUE = b"\x12"
PUT_PREV_KV = b"\x20\x01"


def put_command(key: bytes, value: bytes, prev_kv: bool) -> bytes:
    """Encodes a ``KvCommand{put}`` without a lease or flags; commands.py encodes the others."""
    put = PUT_KEY + varint(len(key)) + key
    if value:
        put += PUT_VALUE + varint(len(value)) + value
    if prev_kv:
        put += PUT_PREV_KV
    return COMMAND_PUT + varint(len(put)) + put


def submit_message(
    session: int, first_seq: int, received_below: int, commands: list[bytes], traceparents: Iterable[str] = ()
) -> bytes:
    """Encodes a ``ClientMessage{submit}`` with one frame of commands."""
    parts = [FRAME_SESSION, varint(session), FRAME_FIRST_SEQ, varint(first_seq)]
    parts += FRAME_RECEIVED_BELOW, varint(received_below)
    for command in commands:
        parts += (FRAME_COMMAND, varint(len(command)), command)
    frame = b"".join(parts)
    head = SUBMIT_FRAME + varint(len(frame))
    traces = _texts(SUBMIT_TRACEPARENT, traceparents)
    return b"".join((CLIENT_SUBMIT, varint(len(head) + len(frame) + len(traces)), head, frame, traces))


def read_message(
    read_id: int,
    serializable: bool,
    cluster_id: int,
    requests: list[bytes],
    traceparents: Iterable[str] = (),
    wait_ms: int = 0,
) -> bytes:
    """Encodes a ``ClientMessage{read}`` with a batch of queries."""
    parts = [READ_ID, varint(read_id)]
    if serializable:
        parts.append(READ_SERIALIZABLE)
    for request in requests:
        parts += (READ_REQUEST, varint(len(request)), request)
    if cluster_id:
        parts += (READ_CLUSTER_ID, varint(cluster_id))
    parts.append(_texts(READ_TRACEPARENT, traceparents))
    if wait_ms:
        parts += (READ_WAIT_MS, varint(wait_ms))
    read = b"".join(parts)
    return b"".join((CLIENT_READ, varint(len(read)), read))


def _texts(tag: bytes, texts: Iterable[str]) -> bytes:
    return b"".join([tag + varint(len(text)) + text.encode("ascii") for text in texts]) if texts else b""
