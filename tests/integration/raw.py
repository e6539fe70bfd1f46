"""Sends requests without the client library, for tests of what the library would hide.

:class:`RawSession` is one stream of the Session service, message by message. :class:`Calls` calls any method, with
bytes or with text such as ``KV/Range key: 'k'``. Both block, and raise gRPC's errors.
"""

import queue

import grpc
from google.protobuf import text_format

from paxos_rsm.net.services import message_types, service_of
from paxos_rsm.v1 import session_pb2, session_pb2_grpc

PACKAGES = {"Lock": "v3lockpb", "Election": "v3electionpb", "Admin": "paxos_rsm.v1"}
"""The packages of services that are not in etcdserverpb."""
SERVICES = ("Admin", "Auth", "Cluster", "Election", "KV", "Lease", "Lock", "Maintenance", "Watch")
METHODS = {f"{name}/{method.name}": method for name in SERVICES for method in service_of(name).methods}
"""The descriptors of all unary methods for clients, and of those with streams."""

ANSWER_TIMEOUT_S = 30.0
"""Seconds to wait for an expected message. The machine may be busy."""

CHANNEL_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", 50),
    ("grpc.min_reconnect_backoff_ms", 50),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.enable_retries", 0),
)


def path_of(method):
    """Returns the path of a method such as ``KV/Range``, under etcd's name if it has one."""
    return f"/{PACKAGES.get(method.partition('/')[0], 'etcdserverpb')}.{method}"


def request_of(line):
    """Returns the encoded request of a line such as ``KV/Range key: 'k'``: a method, and protobuf's text format."""
    method, _, text = line.partition(" ")
    return text_format.Parse(text, message_types(method)[0]()).SerializeToString()


class Failed(Exception):
    """The server has sent a Failure."""

    def __init__(self, failure):
        super().__init__(f"{failure.code}: {failure.message}")
        self.failure = failure


class Calls:
    """One channel to one server, which calls methods by name."""

    def __init__(self, endpoint):
        self.channel = grpc.insecure_channel(endpoint, options=CHANNEL_OPTIONS)

    def ask(self, line, timeout_s=ANSWER_TIMEOUT_S, token=""):
        """Makes the call of a line such as ``KV/Range key: 'k'``. Raises grpc.RpcError."""
        method = line.partition(" ")[0]
        answer = self.unary(path_of(method), request_of(line), timeout_s, token)
        return message_types(method)[1].FromString(answer)

    def unary(self, method, request, timeout_s=ANSWER_TIMEOUT_S, token=""):
        """Calls ``/service/Method`` with these bytes, and with the token of a user. Raises grpc.RpcError."""
        call = self.channel.unary_unary(method)
        metadata = [("token", token)] if token else None
        return call(request, timeout=timeout_s, wait_for_ready=True, metadata=metadata)

    def stream(self, method, requests, timeout_s=ANSWER_TIMEOUT_S):
        """Opens a stream, sends ``requests`` and closes the sending side. Raises grpc.RpcError."""
        call = self.channel.stream_stream(method)
        return call(iter(requests), timeout=timeout_s, wait_for_ready=True)

    def close(self):
        self.channel.close()

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        self.close()


class RawSession:
    """One stream of the Session service at one server. ``session`` is the number of the open session."""

    def __init__(self, endpoint):
        self.session = 0
        self._channel = grpc.insecure_channel(endpoint, options=CHANNEL_OPTIONS)
        self._outgoing = queue.SimpleQueue()
        stub = session_pb2_grpc.SessionStub(self._channel)
        self._call = stub.Stream(iter(self._outgoing.get, None), wait_for_ready=True)

    def send(self, **message):
        self._outgoing.put(session_pb2.ClientMessage(**message))

    def receive(self):
        """Returns the next message. Raises Failed for a Failure, and grpc.RpcError at the end."""
        message = next(self._call)
        if message.HasField("failure"):
            raise Failed(message.failure)
        return message

    def open(self, session=0):
        """Opens a new session or continues an old one, and waits for the response."""
        self.send(open=session_pb2.Open(session=session))
        while not (message := self.receive()).HasField("opened"):
            pass  # earlier commands of the session may be applied at this server now
        self.session = message.opened.session

    def submit(self, *commands):
        """Sends the first commands of the session. :meth:`results` returns their results."""
        frame = session_pb2.Frame(session=self.session, first_seq=1, received_below=1, commands=commands)
        self.send(submit=session_pb2.Submit(frame=frame.SerializeToString()))

    def results(self, count):
        """Returns the results of the first ``count`` commands, from one or more messages."""
        found = {}
        while len(found) < count:
            results = self.receive().results
            found |= dict(enumerate(results.results, results.first_seq))
        return [found[seq] for seq in range(1, count + 1)]

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        """Closes the connection without ending the session, like a client that is killed."""
        self._outgoing.put(None)
        self._call.cancel()
        self._channel.close()
