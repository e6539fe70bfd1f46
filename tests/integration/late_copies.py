"""A relay that logs a late copy of a session's previous frame, as an earlier attempt at a slow server does."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc

from paxos_rsm.v1 import kv_pb2_grpc, session_pb2, session_pb2_grpc


class LateCopies(session_pb2_grpc.SessionServicer, kv_pb2_grpc.KVServicer):
    def __init__(self, channel):
        self.sessions, self.kv = session_pb2_grpc.SessionStub(channel), kv_pb2_grpc.KVStub(channel)
        self.submitted = {}

    def Put(self, request, context):
        return self.kv.Put(request)

    def Range(self, request, context):
        return self.kv.Range(request)

    def Stream(self, requests, context):
        return self.sessions.Stream(self.with_copies(requests))

    def with_copies(self, requests):
        for request in requests:
            if request.HasField("submit"):
                number = session_pb2.Frame.FromString(request.submit.frame).first_seq
                self.submitted[number] = request
                if number - 1 in self.submitted:
                    yield self.submitted[number - 1]
            yield request


@contextmanager
def relay_with_late_copies(endpoint):
    """Yields the address of a relay to ``endpoint``."""
    with grpc.insecure_channel(endpoint) as channel:
        relay, server = LateCopies(channel), grpc.server(ThreadPoolExecutor())
        session_pb2_grpc.add_SessionServicer_to_server(relay, server)
        kv_pb2_grpc.add_KVServicer_to_server(relay, server)
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            yield f"127.0.0.1:{port}"
        finally:
            server.stop(None).wait()
