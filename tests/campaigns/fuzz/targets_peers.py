"""Messages from other servers: the handshake, frames, and parts of large messages."""

from random import Random

from paxos_rsm.errors import ConfigError, RefusedByCluster, UnknownEntry
from paxos_rsm.paxos.types import ConfigChange, join_frames, split_frames
from paxos_rsm.server.monitoring.overview import parse_report
from paxos_rsm.server.monitoring.problems import problems_of
from paxos_rsm.slot_log.codec.entries import entry_from_kind, entry_from_pb, entry_to_kind, entry_to_pb
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX, MalformedMessage, decode_message, encode_message
from paxos_rsm.slot_log.transport.busy_beacon import decode_alive
from paxos_rsm.slot_log.transport.describe import (
    Description,
    decode_description,
    encode_description,
    join_identity,
)
from paxos_rsm.slot_log.transport.handshake import TEXT_CHARS_MAX, PeerBook, Refusal, check_hello
from paxos_rsm.slot_log.transport.peer_frames import (
    Assembler,
    Cutter,
    decode_frame,
    decode_hello,
    decode_reply,
    encode_hello,
    encode_reply,
    pack,
)
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import admin_pb2
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Answered, Target, codec, require

ASSEMBLED_BYTES_MAX = 4_096


# ---- messages ------------------------------------------------------------------------------------------------


def _check_message(message):
    """Checks that numbers are below 2**63. The server relies on it."""
    for name in ("slot", "first", "last", "decided_through", "compacted_through", "index"):
        number = getattr(message, name, 0)
        require(number is None or 0 <= number <= NUMBER_MAX, f"{name} is {number}")


def _decode_entry(data):
    try:
        message = pb.Entry.FromString(data)
    except DECODE_ERRORS:
        raise ConfigError("no Entry") from None
    return entry_from_pb(message)


def _check_entry(entry):
    if isinstance(entry, ConfigChange):
        entry.configuration.validate()


def _decode_batch(data):
    frames = list(split_frames(data))
    require(join_frames(frames) == data, "the frames differ from the content of the batch")
    return frames


# ---- frames --------------------------------------------------------------------------------------------------


def _make_pieces(rng):
    """Returns several frames of one stream, each after its length. Some messages are divided into parts."""
    messages = []
    frames = []
    for at in range(rng.randint(1, 3)):
        message = values.message(rng)
        packed = pack(message)
        size = len(packed.data) - packed.body_at
        if not 0 < size <= ASSEMBLED_BYTES_MAX:
            continue
        messages.append(message)
        cutter = Cutter(packed, at + 1, rng.randint(size // 9 + 1, size + 1))
        while not cutter.done:
            frames.append(cutter.next_frame())
    return messages, join_frames(frames)


def _decode_pieces(data):
    assembler = Assembler(ASSEMBLED_BYTES_MAX)
    messages = []
    for frame in split_frames(data):
        messages += decode_frame(frame, assembler)[1]
        kept = sum(map(len, assembler._parts))
        require(kept <= ASSEMBLED_BYTES_MAX, f"{kept} bytes are kept of a message of {ASSEMBLED_BYTES_MAX}")
    return messages


# ---- the handshake -------------------------------------------------------------------------------------------

_MINE = values.hello(Random(1))


def _check_hello(hello):
    for formed in (False, True):
        book = PeerBook({hello.member.member_id, _MINE.member.member_id})
        book.formed = formed
        book.hear(hello)
        found = check_hello(_MINE, hello, book)
        require(
            found is None or len(found.message) < 3 * TEXT_CHARS_MAX, "the message of a refusal is too long"
        )


def _check_reply(reply):
    if isinstance(reply, Refusal):
        require(len(reply.message) <= TEXT_CHARS_MAX, "the message of a refusal is too long")
    else:
        _check_hello(reply)


def _make_report(rng):
    return None, values.protobuf(rng, admin_pb2.ServerOverview).SerializeToString()


def _take_report(data):
    report = parse_report(data)
    for problem in problems_of([report]):
        require(problem.remedy != "", "a problem has no remedy")
    if report.error == "its report is not valid":
        raise Answered("not valid")


def _description(rng):
    configuration = values.configuration(rng) if rng.random() < 0.8 else None
    cluster_id = values.number(rng) if configuration is None else configuration.cluster_id
    return Description(cluster_id, configuration)


def _check_description(description):
    try:
        cluster_id, member_id = join_identity(description, "n1", "http://127.0.0.1:2380")
    except RefusedByCluster as error:
        require(len(str(error)) < 3 * TEXT_CHARS_MAX, "the message of a refusal is too long")
    else:
        require(min(cluster_id, member_id) > 0 and max(cluster_id, member_id) <= NUMBER_MAX, "an invalid id")


TARGETS = (
    codec(
        "peer-message",
        values.message,
        encode_message,
        decode_message,
        (MalformedMessage, UnknownEntry),
        check=_check_message,
    ),
    codec(
        "peer-frame",
        lambda rng: list(values.several(rng, values.message)),
        lambda messages: b"".join([pack(message).data for message in messages]),
        lambda data: decode_frame(data, Assembler(ASSEMBLED_BYTES_MAX))[1],
        (MalformedMessage, UnknownEntry),
        check=lambda messages: [_check_message(message) for message in messages],
    ),
    Target(
        "peer-pieces",
        _make_pieces,
        _decode_pieces,
        (MalformedMessage, UnknownEntry, ValueError),
        is_joined=True,
        blows_up=False,
    ),
    codec("peer-hello", values.hello, encode_hello, decode_hello, (MalformedMessage,), check=_check_hello),
    codec(
        "peer-reply",
        lambda rng: rng.choice((values.hello, values.refusal))(rng),
        encode_reply,
        decode_reply,
        (MalformedMessage,),
        check=_check_reply,
    ),
    codec(
        "peer-alive",
        lambda rng: rng.getrandbits(rng.choice((7, 32, 63))),
        lambda node: pb.AliveRequest(incarnation=node).SerializeToString(),
        decode_alive,
        (MalformedMessage,),
    ),
    Target("peer-report", _make_report, _take_report),
    codec(
        "peer-description",
        _description,
        encode_description,
        decode_description,
        (MalformedMessage,),
        check=_check_description,
    ),
    codec(
        "entry",
        values.entry,
        lambda entry: entry_to_pb(entry).SerializeToString(),
        _decode_entry,
        (ConfigError, UnknownEntry),
        check=_check_entry,
    ),
    codec(
        "configuration",
        lambda rng: ConfigChange(values.configuration(rng)),
        lambda entry: entry_to_kind(entry)[1],
        lambda data: entry_from_kind(int(pb.ENTRY_KIND_CONFIG), data),
        (ConfigError,),
        check=_check_entry,
    ),
    codec(
        "batch",
        lambda rng: list(values.several(rng, values.blob, 6)),
        join_frames,
        _decode_batch,
        (ValueError,),
        is_proto=False,
    ),
)
