"""A raw watch stream to a real etcd or to our servers."""

import queue
import threading
from typing import Any

import grpc

from paxos_rsm.v1 import watch_pb2 as pb
from tests.etcd.stores import DIFFERENT_HEADERS, Store

TIMEOUT_S = 60.0


class Stream:
    """One watch stream, with everything received on it."""

    def __init__(self, store: Store) -> None:
        call = store.channel.stream_stream(
            "/etcdserverpb.Watch/Watch", pb.WatchRequest.SerializeToString, pb.WatchResponse.FromString
        )
        self._outgoing: queue.SimpleQueue[pb.WatchRequest | None] = queue.SimpleQueue()
        self._incoming: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._call = call(iter(self._outgoing.get, None), wait_for_ready=True)
        self._thread = threading.Thread(target=self._read, daemon=True)
        self._thread.start()
        self.events: dict[int, list[Any]] = {}

    def _read(self) -> None:
        try:
            for message in self._call:
                self._incoming.put(message)
        except grpc.RpcError as error:
            self._incoming.put(error.code().name)

    def create(self, **fields: Any) -> None:
        """Requests a watch."""
        self._outgoing.put(pb.WatchRequest(create_request=pb.WatchCreateRequest(**fields)))

    def cancel(self, watch_id: int) -> None:
        """Cancels a watch."""
        self._outgoing.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch_id)))

    def progress(self) -> None:
        """Requests the progress."""
        self._outgoing.put(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    def next(self) -> Any:
        """Returns the next response without the fields that must differ. Stores events by watch."""
        message = self._incoming.get(timeout=TIMEOUT_S)
        if not isinstance(message, str):
            for name in DIFFERENT_HEADERS:
                message.header.ClearField(name)
            noted = self.events.setdefault(message.watch_id, [])
            if noted and message.events:
                assert noted[-1].kv.mod_revision < message.events[0].kv.mod_revision, (
                    "a revision came in two parts"
                )
            noted.extend(message.events)
        return message

    def read_events(self, counts: dict[int, int]) -> None:
        """Reads until every watch has its expected number of events, or one has too many."""
        while any(len(self.events.get(watch, ())) < count for watch, count in counts.items()):
            self.next()

    def close(self) -> None:
        """Closes the stream."""
        self._outgoing.put(None)
        self._call.cancel()
        self._thread.join(TIMEOUT_S)
