"""Members with different builds of protobuf agree on damaged commands, whichever of them receives one."""

import contextlib
import queue

import grpc
import msgspec

from paxos_rsm import Client, ClientError, Replicated, command
from paxos_rsm.util.varint import length_delimited
from paxos_rsm.v1 import session_pb2 as pb
from paxos_rsm.v1.session_pb2_grpc import SessionStub
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

DAMAGED_END = b"\xa8\xdf\xe9\xe8{j"
"""An unknown field whose tag exceeds 32 bits. Only pure Python skips it."""
PUT, TXN, SUCCESS = 2, 4, 2


class BuildTally(Replicated):
    count: int = 0

    @command
    def add(self) -> None:
        self.count += 1


def put(key):
    return length_delimited(1, key.encode()) + length_delimited(2, b"1")


def submit_in_damaged_frame(channel, command):
    messages = queue.SimpleQueue()
    try:
        messages.put(pb.ClientMessage(open=pb.Open()))
        answers = SessionStub(channel).Stream(iter(messages.get, None), TIMEOUT_S)
        frame = pb.Frame(session=next(answers).opened.session, first_seq=1, commands=[command])
        messages.put(pb.ClientMessage(submit=pb.Submit(frame=frame.SerializeToString() + DAMAGED_END)))
        next(answers)
    finally:
        messages.put(None)


def test_members_agree_on_damaged_commands(new_cluster):
    cluster = new_cluster(objects={"tally": BuildTally})
    cluster["n1"].environment["PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"] = "python"
    cluster.start()
    for server in cluster["n1"], cluster["n2"]:
        txn = length_delimited(
            TXN, length_delimited(SUCCESS, length_delimited(PUT, put(f"{server.name}/txn")))
        )
        commands = [
            length_delimited(PUT, put(f"{server.name}/outer")) + DAMAGED_END,
            length_delimited(PUT, put(f"{server.name}/inner") + DAMAGED_END),
            b"\0\0" + msgspec.msgpack.encode((txn + DAMAGED_END, [b"\0tally\0add\0\x90"])),
        ]
        with Client(server.endpoint, timeout_s=TIMEOUT_S) as kv:
            kv.object(BuildTally, "tally").add()
            for each in commands:
                with contextlib.suppress(ClientError):
                    kv.submit(each)
        options = [("grpc.enable_http_proxy", 0)]
        with grpc.insecure_channel(str(server.endpoint), options) as channel:
            with contextlib.suppress(grpc.RpcError):
                channel.unary_unary("/etcdserverpb.KV/Put")(
                    put(f"{server.name}/etcd") + DAMAGED_END, TIMEOUT_S
                )
            with contextlib.suppress(grpc.RpcError):
                submit_in_damaged_frame(channel, length_delimited(PUT, put(f"{server.name}/frame")))

    for server in cluster:
        with Client(server.endpoint, timeout_s=TIMEOUT_S) as kv:
            for key in "outer", "inner", "txn", "etcd", "frame":
                assert kv.get(f"n1/{key}").value == b"1", (server.name, key)
    eventually(lambda: same_state(cluster), "equal states")
