"""Raw gRPC clients for unit tests, message by message. They work on the simulated network, too."""

import pytest

from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.services import message_types
from paxos_rsm.slot_log.codec.frames import commands_frame
from paxos_rsm.v1 import session_pb2, watch_pb2
from tests.integration.raw import path_of, request_of


def _method(line):
    """Returns the path and the response type of the method with which a line starts."""
    name = line.partition(" ")[0]
    path = f"/{name}" if "." in name else path_of(name)
    return path, message_types(name.rpartition(".")[2])[1]


def _bytes_of(message):
    return message if isinstance(message, bytes) else message.SerializeToString()


def _request(line, request):
    name, _, text = line.partition(" ")
    return request_of(f"{name.rpartition('.')[2]} {text}") if request is None else _bytes_of(request)


def _metadata(token, metadata):
    return (*metadata, ("token", token)) if token else tuple(metadata)


async def call(channel, line, request=None, *, token="", metadata=(), timeout_s=None):
    """Calls a unary method. Raises RpcError.

    The line is ``KV/Range key: 'k'``, or only the method if there is a ``request``, which may be bytes that do not
    parse. A method with a package, such as ``paxos_rsm.v1.KV/Range``, is called under that name.
    """
    path, response_type = _method(line)
    metadata = _metadata(token, metadata)
    response = await channel.unary(path, _request(line, request), metadata=metadata, timeout_s=timeout_s)
    return response_type.FromString(response)


async def stream(channel, line, request=None, **options):
    """Like :func:`call`, for a method that answers with a stream. Returns the RawStream."""
    opened = RawStream(channel, line, **options)
    await opened.send(_request(line, request), last=True)
    return opened


async def refused(calling):
    """Returns the code and the message of a call that must fail."""
    with pytest.raises(RpcError) as raised:
        await calling
    return raised.value.code, raised.value.details


class RawStream:
    """The client's end of a streaming call. The first use opens it."""

    def __init__(self, channel, method, *, token="", metadata=()):
        self._channel = channel
        self._path, self._response_type = _method(method)
        self._metadata = _metadata(token, metadata)
        self.call = None

    async def started(self):
        if self.call is None:
            self.call = await self._channel.stream(self._path, metadata=self._metadata)
        return self.call

    async def send(self, message, *, last=False):
        await (await self.started()).write(_bytes_of(message))
        if last:
            self.call.done_writing()

    async def receive(self):
        """Returns the next message. Raises RpcError or EOFError if the stream has ended."""
        message = await (await self.started()).read()
        if message is None:
            raise EOFError("the stream has ended with the status OK")
        return self._response_type.FromString(message)

    async def rest(self):
        """Returns all further messages. Raises RpcError unless the stream ends with the status OK."""
        messages = []
        while (message := await (await self.started()).read()) is not None:
            messages.append(self._response_type.FromString(message))
        return messages

    async def ended(self):
        """Reads the rest of the stream. Returns the code and the message of its status."""
        try:
            await self.rest()
        except RpcError as error:
            return error.code, error.details
        return StatusCode.OK, ""


class WatchStream(RawStream):
    def __init__(self, channel, **options):
        super().__init__(channel, "Watch/Watch", **options)

    async def request(self, **request):
        await self.send(watch_pb2.WatchRequest(**request))

    async def create(self, key, **options):
        await self.request(create_request=watch_pb2.WatchCreateRequest(key=key, **options))

    async def created(self, key, **options):
        """Creates a watch and returns its number."""
        await self.create(key, **options)
        response = await self.receive()
        assert response.created, response
        assert not response.canceled, response
        return response.watch_id

    async def cancel(self, number):
        await self.request(cancel_request=watch_pb2.WatchCancelRequest(watch_id=number))

    async def progress(self):
        await self.request(progress_request=watch_pb2.WatchProgressRequest())


class SessionClient(RawStream):
    def __init__(self, channel, token=""):
        super().__init__(channel, "paxos_rsm.v1.Session/Stream", token=token)
        self.session = 0

    async def ask(self, **message):
        """Sends a message and returns the next one."""
        await self.send(session_pb2.ClientMessage(**message))
        return await self.receive()

    async def open(self, session=0, cluster_id=0, incarnation=0):
        opening = session_pb2.Open(session=session, cluster_id=cluster_id, incarnation=incarnation)
        message = await self.ask(open=opening)
        assert message.HasField("opened"), message
        self.session = message.opened.session
        return message.opened

    async def submit(self, first_seq, commands, *, received_below=0, session=None):
        number = self.session if session is None else session
        frame = commands_frame(number, first_seq, received_below, commands)
        await self.send(session_pb2.ClientMessage(submit=session_pb2.Submit(frame=frame)))

    async def results(self, count, first_seq=None):
        """Returns ``count`` consecutive results, from one or more messages."""
        results = []
        while len(results) < count:
            message = await self.receive()
            assert message.HasField("results"), message
            expected = message.results.first_seq if first_seq is None else first_seq
            assert message.results.first_seq == expected
            first_seq = expected + len(message.results.results)
            results += message.results.results
        assert len(results) == count
        return results

    async def read(self, read_id, *requests, serializable=False):
        read = session_pb2.Read(id=read_id, serializable=serializable, requests=requests)
        message = await self.ask(read=read)
        assert message.HasField("read_results"), message
        return message.read_results
