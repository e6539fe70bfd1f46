"""The Watch service: many watches on one stream, as in etcd.

A stream has a reader and a queue. The hub (watch_hub.py) delivers the events from the state that this server
has applied::

    client --> reader: create, cancel, progress --> hub
                                                     |  sink.events(...) within a turn of the replica
                                                     v
    client <-- sender <------------- [ created | events of watch 0 | events of watch 1 | canceled | ... ]

All streams share one sender. In each iteration of the event loop it serves some of the streams that have responses,
so a write that many watches see does not delay other work.

**Order.** ``created`` comes before the events of a watch, ``canceled`` after them. One response has all events of a
revision, or several fragments if the client accepts them. Events are added to the response of their watch that is still
waiting. A progress request is answered when all watches of the stream have caught up.

**Deferral.** A lock's waiter needs no event until enough keys ahead of it are gone, so it says how many it needs.
Other events are queued as usual, but do not wake the sender. They leave with the stream's next response, or as soon
as they would count against the memory budget.

**Limits.** Data that waits for its client to read is counted in bytes. A stream above the limit closes its gate: its
watches get no events and read them from the store's history when half of the data is gone. The limit is lower while the
server's memory budget is under pressure (net/builtin/memory_budget.py). A full stream does not read requests, either.

**Slow readers.** A stream that reads nothing for ``watch_stall_ms`` while events wait ends with UNAVAILABLE. etcd's
clients then continue from their position. A watch whose next events are compacted is ``canceled`` with
``compact_revision``.

**Start.** A watch without a start revision reports changes that are made after it was requested, at any member. So the
server first waits for a read index; later requests of the stream wait, too.

**Access control.** A watch is canceled when its user loses the right to read its range, gets another password or is
deleted, before it reports anything that was written later. When access control is enabled, the streams without a user
end. Clients with a password log in then, and continue from their position.

**Progress** is not reported to a watch that starts in the future: etcd's clients would take it for their position and
request unwanted events after a reconnection. A client that sends the metadata ``eager-progress: true`` also gets it
after each compaction and before the server stops. Then its quiet watches do not reconnect at a compacted revision.
Such a client dates its views by *markers*, which watch an empty range. A lagging server catches up before it answers.
"""

import asyncio
import random
from collections import Counter, deque
from dataclasses import field
from typing import Any

from paxos_rsm.calls.callers.identity import LOG_IN, CallOrigin, Identities, Login, claim_of, status_of
from paxos_rsm.calls.leadership import NO_LEADER, Leadership, requires_leader
from paxos_rsm.calls.methods import parse, status_of_error
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.limits import SMALL_BYTES
from paxos_rsm.net.builtin.memory_budget import BACKLOG_FREE_BYTES
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd.response_headers import Headers
from paxos_rsm.server.etcd.service_calls import STOPPED
from paxos_rsm.server.etcd.watch.deferral import Deferral
from paxos_rsm.server.etcd.watch.watch_hub import HubWatch, RevisionEvents, WatchGate, WatchHub
from paxos_rsm.server.etcd.watch.watch_responses import WatchResponses, encoded
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.types import COMPACTED, KvError, Range
from paxos_rsm.util.structs import mutable
from paxos_rsm.v1 import watch_pb2 as pb

JOIN_BYTES_MAX = 256 * 1024
"""Maximum size of a response with several revisions. A single revision may be larger."""
RESPONSE_BYTES = 64
"""Counted size of a response without its events, which is at least the real one."""
WATCH_BYTES = 1024
"""Counted size of a watch without its key."""
PROGRESS_ID = -1
"""Watch id of responses about all watches of a stream, and about watches that could not be created."""
WAITING_MAX = 1_000
"""Maximum number of requests of a stream that wait for a read index."""
FILTERS_MAX = 1_000
"""Number of filters of a request that are read. There are only two different ones."""
WRITE_BYTES = 16 * 1024
"""Maximum counted size of responses that are sent together, in one frame of HTTP/2. A single one may be larger."""
STREAMS_AT_ONCE = 50
"""Maximum number of streams that are served in one iteration of the event loop. This takes about 1 ms."""
PROGRESS_JITTER = 0.1
"""Random share of the interval, so that watches that were created together do not get progress together."""

# etcd's message.
EMPTY_RANGE = "mvcc: watcher range is empty"
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


class WatchService:
    def __init__(
        self, replica: ReplicaHandle, hub: WatchHub, headers: Headers, tuning: Tuning, identities: Identities
    ) -> None:
        self.identities = identities
        self.identities.watch(self._rights_changed)
        self.hub = hub
        self.when_readable = replica.when_readable
        self.replica = replica
        self.tuning = tuning
        self.responses = WatchResponses(headers)
        self.streams: dict[_WatchCall, None] = {}  # ordered, so that a seed reproduces a simulation
        self.watches_bytes = 0
        self._due: deque[_WatchCall] = deque()
        self._loop = asyncio.get_running_loop()
        self._stopping = False
        self._leadership = Leadership(replica, tuning, self._end_streams_needing_leader)

    def stop(self) -> None:
        """Ends all streams and refuses new ones. Their watches continue at other servers."""
        self._stopping = True
        for stream in self.streams:
            stream.stop()

    def compacting(self, revision: int) -> None:
        """The store is about to delete its history up to ``revision``."""
        self.hub.compacting(revision)
        for stream in self.streams:
            if stream.wants_eager_progress:
                stream.request_progress()

    async def Watch(self, _requests: object, call: ServerCall) -> None:
        """Serves a stream until it ends. Its requests arrive through callbacks of ``call``, not ``_requests``."""
        needs_leader = requires_leader(call)
        # etcd's Go client gives a watch up if it is refused, for example because the leader has just died.
        if needs_leader and not await self._leadership.wait(self._leadership.leader_wait_ms / 1000):
            raise status_of(NO_LEADER)
        if self._stopping:
            raise status_of(STOPPED)
        stream = _WatchCall(self, call, needs_leader)
        self.streams[stream] = None
        try:
            status = await stream.ended
        finally:
            # Also if the client has left, since this coroutine is cancelled then.
            self.streams.pop(stream, None)
            stream.release()
        if status is not None:
            raise StatusError(*status)

    def most_watches(self, count: int) -> dict[CallOrigin, int]:
        """Returns the numbers of watches of the ``count`` clients with most of them."""
        watches: Counter[str] = Counter()
        streams = {}
        for stream in self.streams:
            watches[stream.address] += stream.watch_count
            streams[stream.address] = stream
        return {streams[address].client: number for address, number in watches.most_common(count) if number}

    def serve(self, stream: "_WatchCall") -> None:
        """Serves a stream soon. It must not be waiting for that already."""
        if not self._due:
            self._loop.call_soon(self._serve_some)
        self._due.append(stream)

    def _serve_some(self) -> None:
        """Lets up to ``STREAMS_AT_ONCE`` waiting streams send, and leaves the others for the next iteration."""
        due = self._due
        for _ in range(min(len(due), STREAMS_AT_ONCE)):
            # The others stay in the queue, so that `serve` does not ask for another turn.
            stream = due[0]
            try:
                stream.work()
            except Exception as error:
                stream.end(error)
            due.popleft()
        if due:
            self._loop.call_soon(self._serve_some)

    def _rights_changed(self) -> None:
        for stream in self.streams:
            stream.check_rights()

    def _end_streams_needing_leader(self) -> None:
        for stream in self.streams:
            if stream.needs_leader:
                stream.end(status_of(NO_LEADER))


def _as_status(error: KvError) -> str:
    """Returns an error as Go prints the status of a call, which etcd's clients compare."""
    name = StatusCode(error.code).name.title().replace("_", "")
    return f"rpc error: code = {name} desc = {error.message}"


@mutable
class _Watch:
    """A watch of a stream. Implements WatchSink."""

    stream: "_WatchCall"
    number: int
    range: Range
    login: Login
    progress: bool
    fragment: bool
    size_bytes: int
    pending: "_Pending | None" = None
    """Its waiting response, to which events can be added."""
    idle: bool = True
    """Whether it had no events since the last progress notification."""
    deferral: Deferral | None = None
    hub_watch: HubWatch = field(init=False)

    def events(self, watch: HubWatch, revision: int, events: RevisionEvents) -> None:
        self.idle = False
        if self.deferral is not None:
            self.deferral.add(revision, len(events))
        self.stream.put_events(self, revision, *encoded(events, may_split=self.fragment))

    def ended(self, watch: HubWatch, compact_revision: int, resume_revision: int, reason: str) -> None:
        self.stream.watch_ended(self, compact_revision, resume_revision, reason)

    def caught_up(self, watch: HubWatch) -> None:
        if self.pending is not None:
            # As in etcd, the header of old events shows the position of the watch.
            self.pending.revision = watch.next_revision - 1
        self.stream.progressed()


@mutable
class _Pending:
    """A response with events, which waits for its stream to be served."""

    watch: _Watch
    revision: int
    parts: list[bytes]
    size_bytes: int
    sent: int = 0
    """Number of parts that were sent as fragments."""


class _WatchCall:
    def __init__(self, service: WatchService, call: ServerCall, needs_leader: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self.needs_leader = needs_leader
        self.wants_eager_progress = ("eager-progress", "true") in call.invocation_metadata()
        self._service = service
        self._hub = service.hub
        self._tuning = service.tuning
        self._responses = service.responses
        self._call = call
        self._claim = claim_of(call)
        self._memory = call.response_memory
        self._gate = WatchGate()
        self._watches: dict[int, _Watch] = {}
        self._next_id = 0
        self._waiting: list[pb.WatchRequest] = []
        """Requests that wait for a read index, and those behind them."""
        self._queue: deque[bytes | _Pending] = deque()
        self._queued_bytes = 0
        self._is_due = False
        self._writing_bytes = 0
        """Size of the last write. Nothing else is sent until it has left."""
        self._progress_due = False
        self._progress_timer: asyncio.TimerHandle | None = None
        self._last_read_at = 0.0  # time when the client last read something, or when the stream became full
        self._stall_timer: asyncio.TimerHandle | None = None
        self.ended: asyncio.Future[tuple[StatusCode, str] | None] = self._loop.create_future()
        """Gets the reason for the end; None for an orderly end."""
        call.on_drained, call.on_end = self._drained, self.wake
        call.resume(self.received)
        self.wake()  # the client may have sent everything already

    @property
    def watch_count(self) -> int:
        return len(self._watches)

    @property
    def address(self) -> str:
        return str(self._call.peer())

    @property
    def client(self) -> CallOrigin:
        return self._service.identities.client_of(self._call)

    # ---- start and end -----------------------------------------------------------------------------------

    def release(self) -> None:
        """Forgets the watches and all data after the end."""
        self._call.on_drained = self._call.on_message = self._call.on_end = None
        self._waiting.clear()
        for timer in (self._progress_timer, self._stall_timer):
            if timer is not None:
                timer.cancel()
        for watch in list(self._watches.values()):
            self._forget(watch)
        self._queue.clear()
        self._count_queued(-self._queued_bytes)

    def stop(self) -> None:
        """Ends the stream because the server stops. Does not wait for a client that is behind."""
        is_behind = self._queued_bytes > BACKLOG_FREE_BYTES or self._call.has_unsent
        if self.wants_eager_progress and not is_behind:
            self._send_progress()
            self.work()
        self.end(status_of(STOPPED))

    def end(self, error: Exception | None) -> None:
        if not self.ended.done():
            # Not the error itself: its traceback would keep the request until the garbage collector runs.
            self.ended.set_result(None if error is None else status_of_error(error))

    # ---- from the client ---------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Handles a request. It waits if earlier ones wait, or if it creates a watch that needs a read index."""
        try:
            message = parse(pb.WatchRequest, data)
            if self._waiting:
                self._waiting.append(message)
            elif message.HasField("create_request") and self._needs_read_index(message.create_request):
                self._waiting.append(message)
                self._await_read_index()
            else:
                self._handle(message)
        except Exception as error:
            self.end(error)
        if not self._accepts_requests:
            # Each request may need a response. Takes no requests until the client reads responses.
            self._call.on_message = None

    def _is_marker(self, request: pb.WatchCreateRequest) -> bool:
        return self.wants_eager_progress and b"\0" < request.range_end <= request.key

    def _needs_read_index(self, request: pb.WatchCreateRequest) -> bool:
        if self._is_marker(request) and self._service.replica.is_lagging:
            return True
        return not request.start_revision or self._service.identities.is_unknown(self._claim)

    @property
    def _accepts_requests(self) -> bool:
        return self._queued_bytes <= self._tuning.watch_stream_bytes_max and len(self._waiting) < WAITING_MAX

    def _await_read_index(self) -> None:
        """Handles the waiting requests after a read index; without a leader, after a while."""
        count = len(self._waiting)

        def on_readable(applied: int | None) -> None:
            # Not at once, because this is called within a turn of the replica, which must not fail.
            self._loop.call_soon(self._handle_waiting, count, applied is not None)

        self._service.when_readable(on_readable)

    def _handle_waiting(self, count: int, is_up_to_date: bool) -> None:
        """Handles the first ``count`` waiting requests, whose read index has arrived. Later ones need another."""
        if self.ended.done():
            return
        taken, self._waiting = self._waiting[:count], self._waiting[count:]
        try:
            if not is_up_to_date:
                self._require_usable_state()
            for message in taken:
                self._handle(message)
        except Exception as error:
            self.end(error)
        if self._waiting:
            self._await_read_index()
        self.wake()

    def _require_usable_state(self) -> None:
        """After a failed read index, raises StatusError if the state is being replaced, or does not know the token."""
        service = self._service
        if service.replica.waits_for_snapshot or service.identities.is_unknown(self._claim):
            raise status_of(NO_LEADER)

    def _handle(self, message: pb.WatchRequest) -> None:
        match message.WhichOneof("request_union"):
            case "create_request":
                self._create(message.create_request)
            case "cancel_request":
                self._cancel(message.cancel_request.watch_id)
            case "progress_request":
                self.request_progress()
            case "defer_request" if watch := self._watches.get(message.defer_request.watch_id):
                self._defer(watch, message.defer_request)

    def _defer(self, watch: _Watch, request: pb.WatchDeferRequest) -> None:
        watch.deferral = (watch.deferral or Deferral()) if request.count else None
        if watch.deferral is not None:
            watch.deferral.request(request.revision, request.count)
        self._wake_unless_deferred(watch)

    def _create(self, request: pb.WatchCreateRequest) -> None:
        """Creates a watch and confirms it, or queues a refusal with etcd's reason."""
        # As in etcd, an empty key means the first one, so an empty range means all keys.
        key, range_end = request.key or b"\0", request.range_end
        key_range = Range(key, range_end)
        refusal, login, error = "", Login(None), None
        try:
            login = self._service.identities.login_of(self._claim)
            if not self._is_marker(request):  # a marker reads no key, and is refused for its empty range
                error = self._service.identities.command_refusal(login.caller, key_range)
        except StatusError as invalid:
            error = KvError(invalid.code, invalid.details)
        if request.start_revision < 0:
            refusal = COMPACTED.message
        elif error is not None:
            refusal = _as_status(error)
        elif range_end not in (b"", ALL_FROM) and key >= range_end:
            refusal = EMPTY_RANGE
        elif request.watch_id in self._watches and request.watch_id:
            refusal = DUPLICATE_ID
        elif self._service.watches_bytes > self._tuning.watches_bytes_max:
            refusal = "paxos_rsm: too many watches at this server; cancel some, or watch at another one"
        if refusal:
            self._queue_response(PROGRESS_ID, created=True, canceled=True, cancel_reason=refusal)
            return
        number = request.watch_id
        if not number:  # 0 asks the server to choose the id
            while self._next_id in self._watches:
                self._next_id += 1
            number = self._next_id
            self._next_id += 1
        size = WATCH_BYTES + len(request.key) + len(range_end)
        watch = _Watch(self, number, key_range, login, request.progress_notify, request.fragment, size)
        filters = request.filters[:FILTERS_MAX]
        watch.hub_watch = self._hub.watch(
            watch,
            key,
            range_end,
            request.start_revision,
            pb.WatchCreateRequest.FilterType.NOPUT not in filters,
            pb.WatchCreateRequest.FilterType.NODELETE not in filters,
            request.prev_kv,
            gate=self._gate,
            caught_up=watch.caught_up,
        )
        self._watches[number] = watch
        self._service.watches_bytes += watch.size_bytes
        self._queue_response(number, created=True)
        if watch.progress and self._progress_timer is None:
            self._arm_progress()

    def _cancel(self, number: int) -> None:
        watch = self._watches.get(number)
        if watch is None:
            return  # as in etcd
        self._forget(watch)
        self._queue_response(number, canceled=True)

    def check_rights(self) -> None:
        """Cancels the watches whose users may no longer read their ranges."""
        for watch in list(self._watches.values()):
            error = self._service.identities.lasting_refusal(watch.login, watch.range)
            if error == LOG_IN:
                self.end(status_of(error))  # Go clients would not create a cancelled watch again
            elif error is not None:
                self._forget(watch)
                self._queue_response(watch.number, canceled=True, cancel_reason=_as_status(error))

    def _forget(self, watch: _Watch) -> None:
        watch.pending = None
        del self._watches[watch.number]
        self._service.watches_bytes -= watch.size_bytes
        watch.hub_watch.cancel()
        del watch.hub_watch  # breaks the reference cycle
        self.progressed()

    # ---- progress ----------------------------------------------------------------------------------------

    def request_progress(self) -> None:
        self._progress_due = True
        self.wake()

    def progressed(self) -> None:
        """Wakes the stream if a progress request, or the stream's end, may have waited for this change."""
        if self._progress_due or self._call.is_complete:
            self.wake()

    def _send_progress(self) -> None:
        """Answers a progress request, unless some watch is still behind. Skips watches that start in the future."""
        watches = self._watches.values()
        if not all(each.hub_watch.is_caught_up for each in watches):
            return
        if self._hub.is_behind:
            self._hub.when_present(self.wake)
            return
        self._progress_due = False
        present = [watch.number for watch in watches if not watch.hub_watch.starts_later]
        for number in [PROGRESS_ID] if len(present) == len(watches) else present:
            self._queue_response(number, revision=self._hub.seen_revision)

    def _arm_progress(self) -> None:
        interval_s = self._tuning.watch_progress_notify_ms / 1000
        delay_s = interval_s * (1 + PROGRESS_JITTER * random.random())
        self._progress_timer = self._loop.call_later(delay_s, self._notify_progress)

    def _notify_progress(self) -> None:
        """Sends the periodic progress notification to the idle watches that have asked for it."""
        self._progress_timer = None
        if self._hub.is_behind:
            self._hub.when_present(self._notify_progress)
            return
        revision = self._hub.seen_revision
        asked = [watch for watch in self._watches.values() if watch.progress]
        for watch in asked:
            is_present = watch.hub_watch.is_caught_up and not watch.hub_watch.starts_later
            if watch.idle and watch.pending is None and is_present and not self._gate.full:
                self._queue_response(watch.number, revision=revision)
            watch.idle = True
        if asked:
            self._arm_progress()

    # ---- for the hub -------------------------------------------------------------------------------------

    def put_events(self, watch: _Watch, revision: int, parts: list[bytes], size: int) -> None:
        """Queues all events of one revision for a watch."""
        pending = watch.pending
        if pending is None or pending.size_bytes + size > JOIN_BYTES_MAX:
            if pending is not None and not watch.hub_watch.is_caught_up:
                self._stamp_current_revision(pending)
            size += RESPONSE_BYTES
            watch.pending = pending = _Pending(watch, revision, parts.copy(), size)
            self._queue.append(pending)
        else:
            pending.revision = revision
            pending.parts += parts
            pending.size_bytes += size
        self._count_queued(size)
        self._wake_unless_deferred(watch)

    def _wake_unless_deferred(self, watch: _Watch) -> None:
        if watch.deferral is None or watch.deferral.take_due() or self._queued_bytes > BACKLOG_FREE_BYTES:
            self.wake()

    def _stamp_current_revision(self, pending: _Pending) -> None:
        """Sets the revision in the header of old events to the present one, as in etcd."""
        pending.revision = max(pending.revision, self._hub.seen_revision)

    def watch_ended(self, watch: _Watch, compact_revision: int, resume_revision: int, reason: str) -> None:
        """Queues the end of a watch behind its events. As in etcd, a compaction is reported by its revision only."""
        self._forget(watch)
        self._queue_response(
            watch.number,
            canceled=True,
            compact_revision=compact_revision,
            resume_revision=resume_revision,
            cancel_reason="" if compact_revision else reason,
        )

    # ---- sending -----------------------------------------------------------------------------------------

    def _queue_response(self, watch_id: int, **fields: Any) -> None:
        response = self._responses.without_events(watch_id, **fields)
        self._queue.append(response)
        self.wake()
        self._count_queued(RESPONSE_BYTES + len(response))

    def _count_queued(self, size_bytes: int) -> None:
        """Adds to the queued bytes, or subtracts. Closes the gate when the queue exceeds its limit."""
        self._queued_bytes += size_bytes
        if self._queued_bytes > BACKLOG_FREE_BYTES or self._memory.backlog is not None:
            self._memory.count_backlog(self._queued_bytes, are_events=True)
        if size_bytes > 0 and not self._gate.full and self._queued_bytes > self._bytes_max():
            self._gate.full = True
            self._last_read_at = self._loop.time()
            if self._stall_timer is None:
                self._check_stall()

    def _bytes_max(self) -> int:
        limit, backlog = self._tuning.watch_stream_bytes_max, self._memory.backlog
        return min(limit, SMALL_BYTES) if backlog is not None and backlog.pool.is_under_pressure else limit

    def wake(self) -> None:
        """Serves the stream soon, unless it waits for its client."""
        if not self._is_due and not self._call.has_unsent:
            self._is_due = True
            self._service.serve(self)

    def work(self) -> None:
        """Sends some responses in one write. Once the queue is empty, reports progress or ends a finished stream."""
        self._is_due = False
        if self.ended.done():
            return
        if self._call.on_message is None and self._accepts_requests:  # reading of requests was paused
            self._call.resume(self.received)
        if self._progress_due and len(self._queue) == 1 and isinstance(self._queue[0], bytes):
            self._send_progress()  # in one write with the response to a marker
        if self._queue:
            first = self._queue[0]
            is_large = isinstance(first, _Pending) and (size := first.size_bytes) > SMALL_BYTES
            if is_large and not self._memory.try_reserve(size, self.wake):
                return
            self._send_some()
            if is_large:
                self._memory.end_reservation()
        if self._queue:
            self.wake()
            return
        if self._progress_due:
            self._send_progress()
        # As in etcd, the watches continue when the client has closed its side.
        is_complete = self._call.is_complete and self._call.on_message is not None
        if is_complete and not (self._queue or self._watches or self._waiting or self._progress_due):
            self.end(None)

    def _send_some(self) -> None:
        """Sends queued responses of up to ``WRITE_BYTES`` in one write, or a single larger one."""
        queue, batch_bytes = self._queue, 0
        responses: list[bytes] = []
        while queue:
            item = queue[0]
            size = item.size_bytes if isinstance(item, _Pending) else RESPONSE_BYTES + len(item)
            if responses and batch_bytes + size > WRITE_BYTES:
                break
            if isinstance(item, _Pending):
                watch = item.watch
                if watch.pending is item:
                    watch.pending = None
                    if not watch.hub_watch.is_caught_up:
                        self._stamp_current_revision(item)
                if size > WRITE_BYTES and not watch.fragment:
                    self._send_large(item)
                    return
                responses.append(self._with_events(item))
                if item.sent < len(item.parts):
                    break  # it stays in the queue for the next fragment
            else:
                responses.append(item)
            queue.popleft()
            batch_bytes += size
        self._writing_bytes = batch_bytes
        self._call.send(*responses)
        if not self._call.has_unsent:
            self._sent()

    def _send_large(self, pending: _Pending) -> None:
        """Sends the first response of the queue without copying its events."""
        self._queue.popleft()
        self._writing_bytes = pending.size_bytes
        self._call.send_in_parts(
            self._responses.in_parts(pending.watch.number, pending.revision, pending.parts)
        )
        if not self._call.has_unsent:
            self._sent()

    def _with_events(self, pending: _Pending) -> bytes:
        """Encodes a pending response, or its next fragment, and advances ``pending.sent``."""
        watch, fragment_bytes = pending.watch, self._tuning.watch_fragment_bytes
        if not watch.fragment or pending.size_bytes <= fragment_bytes:
            pending.sent = len(pending.parts)
            return self._responses.with_events(watch.number, pending.revision, pending.parts)
        response, pending.sent = self._responses.fragment(
            watch.number, pending.revision, pending.parts, pending.sent, fragment_bytes
        )
        return response

    def _drained(self) -> None:
        self._sent()
        self.wake()

    def _sent(self) -> None:
        """Counts the last write as sent. Opens the gate once the queue is at half of its limit."""
        self._last_read_at = self._loop.time()
        self._count_queued(-self._writing_bytes)
        self._writing_bytes = 0
        if self._gate.full and self._queued_bytes <= self._bytes_max() // 2:
            self._hub.open(self._gate)

    def _check_stall(self) -> None:
        """Ends a full stream whose client has read nothing for ``watch_stall_ms``, or checks again later."""
        self._stall_timer = None
        if not self._gate.full:
            return
        stall_s = self._tuning.watch_stall_ms / 1000
        silent_s = self._loop.time() - self._last_read_at
        if silent_s < stall_s:
            self._stall_timer = self._loop.call_later(stall_s - silent_s, self._check_stall)
            return
        text = f"paxos_rsm: the client has read nothing for {silent_s:.0f} s while events wait; watch again"
        self.end(StatusError(StatusCode.UNAVAILABLE, text))
