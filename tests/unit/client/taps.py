"""Ports in front of a real server, which record what clients send and misbehave as a real server never does.

::

    client --> Tap one --+
                         +--> the services of one real server
    client --> Tap two --+

To a client, each tap is another member of the same cluster. Taps work on the stage and on real sockets.
"""

from functools import partial

from paxos_rsm.calls.methods import status_of_error
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import ServerCall, ServerCalls
from paxos_rsm.net.services import message_types
from paxos_rsm.v1 import kv_pb2, session_pb2, watch_pb2


def _name(call):
    return call.path.rpartition("/")[2]


def _types(call):
    """Returns the types of the requests and the responses of a call."""
    return message_types(call.path.rpartition(".")[2])


def _is_ping(message):
    return (
        type(message) is session_pb2.ClientMessage and message.HasField("read") and not message.read.requests
    )


class _TappedCall(ServerCall):
    __slots__ = ("tap",)

    def message_received(self, data):
        if self.method is None:
            return
        message = _types(self)[0].FromString(data)
        self.tap.received.append(message)
        deliver = partial(super().message_received, data)
        if not self.method.takes_stream:
            deliver()
        elif (reply := self.tap.reply(message)) is not None:
            super().send(reply.SerializeToString())
        elif self.tap.held is not None and not _is_ping(message):
            self.tap.held.append(deliver)
        else:
            deliver()

    def _begin(self, method):
        try:
            self.tap.begin(method, self)
        except StatusError as error:
            self.fail(*status_of_error(error))

    def send(self, *responses):
        for data in () if self.tap.silent else responses:
            message = _types(self)[1].FromString(data)
            try:
                other = self.tap.edit(message)
            except RpcError as error:
                self.fail(error.code, error.details)
            else:
                super().send(message.SerializeToString() if other is None else other)


class _TappedCalls(ServerCalls):
    def accept(self, connection, stream_id):
        call = _TappedCall(self, connection, stream_id)
        call.tap = self.tap
        return call


class Tap:
    def __init__(self, server):
        self._methods = server._services.ports.grpc.calls.methods
        self._listener = None
        self.port = 0
        self.calls = []
        self.received = []
        """The messages of all calls."""
        self.held = None
        self.silent = False
        """Whether streams send nothing, like those of a stopped process."""
        self.admit = lambda call: None
        """Gets each call first, and may refuse it by raising StatusError."""
        self.reply = lambda message: None
        """Gets each message of a stream, and may return a response. Then the server does not get the message."""
        self.edit = lambda response: None
        """May change a response of a stream, return other bytes for it, or end the stream by raising RpcError."""
        self.answers = {}
        """What :meth:`says` has prepared, by method."""

    @property
    def endpoint(self):
        return f"127.0.0.1:{self.port}"

    async def start(self, tls=None):
        self._listener = RpcServer(self._tapped_calls())
        self.port = self._listener.add_port(self.endpoint, tls)
        await self._listener.start()

    async def take_over(self, server):
        """Taps new connections to the server's own port, instead of opening another port."""
        server._services.ports.grpc.calls = self._tapped_calls()

    def _tapped_calls(self):
        calls = _TappedCalls(self._methods, status_of=status_of_error)
        calls.tap = self
        return calls

    async def stop(self):
        """Stops at once. ``start`` uses the same port again."""
        await self._listener.stop(None)

    def begin(self, method, call):
        self.calls.append(call)
        self.admit(call)
        answers = self.answers.get(_name(call))
        if answers is None:
            method.begin(call)
            return
        answer = answers.pop(0) if len(answers) > 1 else answers[0]
        if isinstance(answer, tuple):
            call.fail(*answer)
        elif answer is not None:
            call.answer(answer if isinstance(answer, bytes) else answer.SerializeToString())

    # ---- how it misbehaves ---------------------------------------------------------------------------------

    def says(self, method, *answers):
        """Prepares the answers of a method: messages, statuses, bytes, or None for silence. Repeats the last one."""
        self.answers[method] = list(answers)

    def hold(self):
        """Answers nothing but pings on streams until :meth:`release`."""
        self.held = []

    def release(self):
        held, self.held = self.held, None
        for deliver in held:
            deliver()

    def end_streams(self, method="Stream", code=StatusCode.UNAVAILABLE):
        for call in self.calls_of(method):
            call.fail(code, "gone")

    def instead_of_a_result(self, garbage=None):
        """Sends these bytes instead of the next results of commands. Without any, ends the stream."""

        def edit(response):
            if type(response) is session_pb2.ServerMessage and response.HasField("results"):
                self.edit = lambda response: None
                if garbage is None:
                    raise RpcError(StatusCode.UNAVAILABLE, "the stream broke before the results were out")
                return garbage
            return None

        self.edit = edit

    def refuse(self, kind, code, words, times=1):
        """Refuses the next messages of a kind, ``open``, ``submit`` or ``read``, as older servers do when busy."""
        left = [None] * times

        def reply(message):
            if not left or not self._parts(kind, [message]) or _is_ping(message):
                return None
            left.pop()
            failure = session_pb2.Failure(code=code, message=words)
            if kind == "read":
                return session_pb2.ServerMessage(read_results={"id": message.read.id, "failure": failure})
            if kind == "submit":
                failure.first_seq, failure.not_executed = self.frames[-1].first_seq, True
            return session_pb2.ServerMessage(failure=failure)

        self.reply = reply

    # ---- what it has received ------------------------------------------------------------------------------

    def calls_of(self, method):
        return [call for call in self.calls if _name(call) == method]

    def requests(self, kind):
        return [each for each in self.received if type(each) is kind]

    def _parts(self, field, messages=None):
        of_streams = session_pb2.ClientMessage | watch_pb2.WatchRequest
        found = [each for each in messages or self.received if isinstance(each, of_streams)]
        return [part for each in found for described, part in each.ListFields() if described.name == field]

    streams = property(lambda self: len(self.calls_of("Stream")))
    opens = property(lambda self: self._parts("open"))
    frames = property(
        lambda self: [session_pb2.Frame.FromString(each.frame) for each in self._parts("submit")]
    )
    reads = property(lambda self: [each for each in self._parts("read") if each.requests])
    probes = property(lambda self: sum(map(_is_ping, self.received)))
    closes = property(lambda self: len(self._parts("close")))
    creates = property(lambda self: self._parts("create_request"))
    cancels = property(lambda self: self._parts("cancel_request"))
    progress_requests = property(lambda self: len(self._parts("progress_request")))

    @property
    def kept_alive(self):
        """The leases, in the order of their keep-alives."""
        return [each.ID for each in self.requests(kv_pb2.LeaseKeepAliveRequest)]
