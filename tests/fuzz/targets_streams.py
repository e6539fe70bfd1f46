"""Messages of a client on a stream, with the real service over a replica without a cluster."""

import asyncio

from paxos_rsm._proto import session_pb2 as pb
from paxos_rsm.codec.frames import commands_frame
from paxos_rsm.codec.kv import encode_command
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.paxos.types import join_frames, split_frames
from paxos_rsm.server.rpc import StatusError
from paxos_rsm.wire.codes import StatusCode
from tests.fuzz import values
from tests.fuzz.target import Target, require, run
from tests.unit.server.fakes import CLUSTER, FakeReplica, config, make_sessions

FIRST_SESSION = 1 << 16
TURNS_MAX = 60
"""Iterations of the event loop after the last message of the client. The replica needs one for a decision."""


class _Call:
    """The server's end of a stream whose client reads everything. See ServerCall."""

    has_unsent = False
    incoming = backlog = None

    def __init__(self):
        self.on_message = None
        self.on_end = None
        self.on_drained = None
        self.answers = []
        self.ended = None
        self.is_over = False

    def invocation_metadata(self):
        return ()

    def certificate(self):
        return None

    def take_large(self):
        """Returns None: no message had to wait."""

    def count_backlog(self, _size_bytes):
        """Does nothing: there is no account."""

    def send(self, response):
        self.answers.append(response)

    def finish(self):
        self.fail(StatusCode.OK, "")

    def fail(self, code, details):
        if not self.is_over:
            self.is_over, self.ended = True, (code, details)

    def peer(self):
        return "ipv4:127.0.0.1:1"


async def _converse(said):
    loop = asyncio.get_running_loop()
    unforeseen = []
    loop.set_exception_handler(lambda _loop, context: unforeseen.append(str(context)))
    replica = FakeReplica()
    service = make_sessions(replica, config(results_bytes_max=1 << 20, election_timeout_ms=20_000))
    call = _Call()
    service._begin(call)
    assert call.on_message is not None
    assert call.on_end is not None
    for message in said:
        call.on_message(message)
        await asyncio.sleep(0)
    call.on_end()
    for _ in range(TURNS_MAX):
        if call.is_over:
            break
        await asyncio.sleep(0)
    if not call.is_over:  # the client does not wait for an answer
        call.is_over = True
        call.on_end()
    require(not unforeseen, f"{unforeseen[:1]}")
    require(not service.streams, "a closed stream is still stored")
    for answer in call.answers:
        require(pb.ServerMessage.FromString(answer).WhichOneof("message") is not None, "an answer of no kind")
    if call.ended is not None and call.ended[0] is not StatusCode.OK:
        code, details = call.ended
        require(code is not StatusCode.INTERNAL, f"the stream ended with {code}: {details}")
        raise StatusError(code, details)


def _make(rng):
    said = [pb.ClientMessage(open=pb.Open(session=0, cluster_id=rng.choice((0, CLUSTER))))]
    seq = 1
    for _ in range(rng.randint(0, 4)):
        match rng.randrange(5):
            case 0:
                queries = [encode_command(values.command(rng)) for _ in range(rng.randint(0, 3))]
                said.append(
                    pb.ClientMessage(read=pb.Read(id=seq, serializable=rng.random() < 0.5, requests=queries))
                )
            case 1:
                said.append(
                    rng.choice((pb.ClientMessage(open=pb.Open()), pb.ClientMessage(close=pb.Close())))
                )
            case _:
                commands = [encode_command(values.command(rng)) for _ in range(rng.randint(1, 3))]
                frame = commands_frame(FIRST_SESSION, seq, rng.randint(0, seq), commands)
                said.append(pb.ClientMessage(submit=pb.Submit(frame=frame)))
                seq += len(commands)
    return None, join_frames([message.SerializeToString() for message in said])


def _decode(data):
    run(_converse(list(split_frames(data))))


TARGETS = (
    Target(
        "server-stream",
        ("server.rpc:parse", "codec.frames:decode_frame"),
        _make,
        _decode,
        (PaxosRsmError, StatusError, ValueError),
        is_joined=True,
        blows_up=False,
    ),
)
