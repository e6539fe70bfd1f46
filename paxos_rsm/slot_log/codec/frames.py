"""Converts frames, which only the state machines decode."""

from collections.abc import Iterable, Iterator, Sequence

from paxos_rsm.machines.base import Caller, NewForm, Timeout
from paxos_rsm.machines.frames import BadFrame, Expire, Frame, RegisterSession
from paxos_rsm.paxos.types import Batch, Entry, split_frames
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import session_pb2 as pb

CALLER_BYTES_MAX = 288
"""Maximum size of the field with the caller: its name has at most 256 bytes (store/machine/access.py)."""
UPKEEP_BYTES_MAX = 48
"""Maximum size of a frame that only keeps or ends a session."""


def decode_frame(data: bytes) -> Frame | BadFrame:
    """Returns the frame in ``data``, or BadFrame. Never raises. The same bytes give the same result on every server."""
    try:
        message = pb.Frame.FromString(data)
    except DECODE_ERRORS:
        return BadFrame(f"{len(data)} bytes are no frame")
    register = expire = caller = None
    if message.HasField("register"):
        register = RegisterSession(
            message.register.nonce, message.register.timeout_ms, message.register.time_ms
        )
    if message.HasField("expire"):
        expire = Expire(message.expire.session, message.expire.last_seq)
    if message.HasField("caller"):
        caller = Caller(message.caller.user, message.caller.revision, message.caller.relayed)
    return Frame(
        message.session,
        message.first_seq,
        message.received_below,
        list(message.commands),
        register,
        expire,
        tuple(map(_timeout_from_pb, message.timeouts)),
        caller,
        tuple(message.effects),
        b"" if message.session else message.checkpoint,  # older servers accept this field from clients
    )


def is_upkeep(data: bytes) -> bool:
    """Whether a frame only keeps or ends a session, so that the state machine never sees it."""
    if len(data) > UPKEEP_BYTES_MAX:
        return False
    frame = decode_frame(data)
    return isinstance(frame, Frame) and not (frame.commands or frame.timeouts or frame.register)


def is_registration(data: bytes) -> bool:
    """Whether a frame registers a session."""
    if len(data) > UPKEEP_BYTES_MAX + CALLER_BYTES_MAX:
        return False
    frame = decode_frame(data)
    return isinstance(frame, Frame) and frame.register is not None


def _timeout_from_pb(message: pb.Timeout) -> Timeout:
    timer, armed, form = message.timer, message.armed, message.form
    return NewForm(timer, armed, form) if form else Timeout(timer, armed)


def _timeout_to_pb(timeout: Timeout) -> pb.Timeout:
    form = timeout.form if isinstance(timeout, NewForm) else b""
    return pb.Timeout(timer=timeout.timer, armed=timeout.armed, form=form)


def _register_to_pb(register: RegisterSession) -> pb.Register:
    return pb.Register(nonce=register.nonce, timeout_ms=register.timeout_ms, time_ms=register.time_ms)


def frames_in(entry: Entry) -> Iterator[Frame]:
    """Yields the frames that a state machine would see. Applying the entry reports a batch that is damaged."""
    if type(entry) is not Batch:
        return
    try:
        encoded = split_frames(entry.data)
    except ValueError:
        return
    for frame in map(decode_frame, encoded):
        if isinstance(frame, Frame):
            yield frame


def encode_frame(frame: Frame) -> bytes:
    """Encodes a frame. Raises ValueError if a number does not fit its field."""
    register, expire = frame.register, frame.expire
    return pb.Frame(
        session=frame.session,
        first_seq=frame.first_seq,
        received_below=frame.received_below,
        commands=frame.commands,
        register=_register_to_pb(register) if register else None,
        expire=pb.Expire(session=expire.session, last_seq=expire.last_seq) if expire else None,
        timeouts=map(_timeout_to_pb, frame.timeouts),
        caller=None if frame.caller is None else caller_to_pb(frame.caller),
        effects=frame.effects,
        checkpoint=frame.checkpoint,
    ).SerializeToString()


def commands_frame(
    session: int, first_seq: int, received_below: int, commands: Iterable[bytes], caller: Caller | None = None
) -> bytes:
    """Encodes a frame of commands. Without any, it only acknowledges results."""
    message = pb.Frame(session=session, first_seq=first_seq, received_below=received_below, commands=commands)
    return message.SerializeToString() + (b"" if caller is None else caller_field(caller))


DIGEST_POINT = commands_frame(0, 1, 0, ())
"""The frame at which members hash their whole states. It has no session, so every release applies it without effect."""


def caller_to_pb(caller: Caller) -> pb.Caller:
    return pb.Caller(user=caller.user, revision=caller.revision, relayed=caller.is_relayed)


def caller_field(caller: Caller) -> bytes:
    """Encodes the field that a server appends to an encoded frame without a caller."""
    return pb.Frame(caller=caller_to_pb(caller)).SerializeToString()


def effects_field(effects: Iterable[bytes]) -> bytes:
    return pb.Frame(effects=effects).SerializeToString()


def register_frame(nonce: int, timeout_ms: int, caller: Caller | None = None, *, time_ms: int = 0) -> bytes:
    """Encodes a frame that registers a session. It belongs to the caller."""
    return encode_frame(Frame(register=RegisterSession(nonce, timeout_ms, time_ms), caller=caller))


def expire_frame(session: int, last_seq: int) -> bytes:
    """Encodes a frame that ends a session if ``last_seq`` is still its last command."""
    return encode_frame(Frame(expire=Expire(session, last_seq)))


def timeouts_frame(timeouts: Sequence[Timeout]) -> bytes:
    """Encodes a frame that reports expired timers of the state machine; at least one."""
    return encode_frame(Frame(timeouts=timeouts))
