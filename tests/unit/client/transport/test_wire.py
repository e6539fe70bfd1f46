"""Messages that we encode by hand have the same content as protobuf's."""

from random import Random

from paxos_rsm.client.transport.wire import (
    COMMAND_OVERHEAD_BYTES,
    FRAME_HEAD_BYTES_MAX,
    put_command,
    read_message,
    submit_message,
)
from paxos_rsm.v1 import kv_pb2
from paxos_rsm.v1 import session_pb2 as pb

CASES = 200
SIZES = (*range(9), 127, 128, 2_047, 2_048, 16_383, 16_384, 70_000)
"""Short values, and values around the sizes where a length needs another byte."""


def numbers(rng, count):
    """Draws numbers of 0 to 64 bits."""
    return [rng.getrandbits(rng.randrange(65)) for _ in range(count)]


def blobs(rng, count):
    """Draws byte strings with lengths from SIZES."""
    return [rng.randbytes(rng.choice(SIZES)) for _ in range(count)]


def test_put_command_matches_protobuf():
    rng = Random(1)
    for _ in range(CASES):
        key, value = blobs(rng, 2)
        command = kv_pb2.KvCommand(put=kv_pb2.PutRequest(key=key, value=value))
        encoded = put_command(key, value)
        assert kv_pb2.KvCommand.FromString(encoded) == command
        if key:  # we encode an empty key and protobuf omits it; both mean the same
            assert encoded == command.SerializeToString()


def test_submit_message_matches_protobuf_and_respects_the_size_bound():
    rng = Random(2)
    for _ in range(CASES):
        (session, first_seq, received_below), commands = numbers(rng, 3), blobs(rng, rng.randint(1, 5))
        frame = pb.Frame(
            session=session, first_seq=first_seq, received_below=received_below, commands=commands
        )
        encoded = submit_message(session, first_seq, received_below, commands)
        sent = pb.ClientMessage.FromString(encoded).submit.frame
        assert pb.Frame.FromString(sent) == frame
        assert len(sent) <= FRAME_HEAD_BYTES_MAX + sum(
            len(each) + COMMAND_OVERHEAD_BYTES for each in commands
        )
        if session and first_seq and received_below:  # protobuf omits a 0
            submit = pb.Submit(frame=frame.SerializeToString())
            assert encoded == pb.ClientMessage(submit=submit).SerializeToString()


def test_traceparents_are_encoded_without_changing_the_content():
    traces = ["00-" + 32 * "a" + "-" + 16 * "b" + "-01", "c"]
    submit = pb.ClientMessage.FromString(submit_message(1, 2, 3, [b"x"], traces)).submit
    assert (submit.traceparents, pb.Frame.FromString(submit.frame).commands) == (traces, [b"x"])
    read = pb.ClientMessage.FromString(read_message(1, False, 2, [b"x"], traceparents=traces)).read
    assert (read.traceparents, read.requests, read.cluster_id) == (traces, [b"x"], 2)
