"""Sends the requests that the storage layer of Kubernetes' API server sends, to a cluster whose members may be down."""

import queue
import threading
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import cycle
from typing import Any, NamedTuple

import grpc

from paxos_rsm.net.services import message_types
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.v1 import watch_pb2
from tests.integration.raw import Calls, path_of, request_of
from tests.integration.waiting import eventually

ATTEMPT_TIMEOUT_S = 2.0
"""Seconds until a request goes to the next member. etcd does not answer one that it has sent to a dead leader."""
RETRIED = (
    grpc.StatusCode.UNAVAILABLE,
    grpc.StatusCode.DEADLINE_EXCEEDED,
    grpc.StatusCode.CANCELLED,
    grpc.StatusCode.UNKNOWN,  # etcd's "context deadline exceeded"
)
COMPACTED = "etcdserver: mvcc: required revision has been compacted"


class Version(NamedTuple):
    """An object at its resource version. An empty value is a deletion."""

    key: str
    value: str
    revision: int


def version_of(kv: Any) -> Version:
    return Version(kv.key.decode(), kv.value.decode(), kv.mod_revision)


def end_of(prefix: str) -> str:
    return prefix_end(prefix.encode()).decode()


class Storage:
    """The calls of one API server. Each write has a condition, so it is safe to repeat it after a lost response."""

    def __init__(self, endpoints: Sequence[str]) -> None:
        self.members = deque(map(Calls, endpoints))
        self.during_next_call: Callable[[], object] | None = None
        """Runs once, when the next request has been sent."""
        self.conflicts = 0

    def ask(self, line: str) -> Any:
        """Repeats a call until a member answers. Raises grpc.RpcError if the member refuses it."""
        method = line.partition(" ")[0]

        def attempt() -> Any:
            self.members.rotate()
            call = self.members[0].channel.unary_unary(path_of(method))
            answer = call.future(request_of(line), timeout=ATTEMPT_TIMEOUT_S)
            fault, self.during_next_call = self.during_next_call, None
            if fault is not None:
                fault()
            return None if answer.code() in RETRIED else message_types(method)[1].FromString(answer.result())

        return eventually(attempt, f"answer to {line}")

    def _if_unchanged(self, key: str, revision: int, change: str) -> tuple[bool, Version]:
        """Returns whether the change was made, and its revision or else the present object."""
        answer = self.ask(
            f"KV/Txn compare {{key: '{key}' target: MOD mod_revision: {revision}}} "
            f"success {{{change}}} failure {{request_range {{key: '{key}'}}}}"
        )
        found = answer.responses[0].response_range.kvs
        return answer.succeeded, version_of(found[0]) if found else Version(key, "", answer.header.revision)

    def _put(self, key: str, value: str, revision: int, lease: int = 0) -> Version:
        put = f"request_put {{key: '{key}' value: '{value}' lease: {lease}}}"
        succeeded, present = self._if_unchanged(key, revision, put)
        return present._replace(value=value) if succeeded else present

    def create(self, key: str, value: str, lease: int = 0) -> Version:
        """Returns the new object, or the one that exists already."""
        return self._put(key, value, 0, lease)

    def update(self, cached: Version, suffix: str) -> Version:
        """Appends to the value. Begins with a cached version, and continues with the present one after a conflict."""
        while not (cached := self._put(cached.key, cached.value + suffix, cached.revision)).value.endswith(
            suffix
        ):
            self.conflicts += 1
        return cached

    def delete(self, cached: Version) -> Version:
        """Returns the deletion, or the object if it has changed."""
        return self._if_unchanged(
            cached.key, cached.revision, f"request_delete_range {{key: '{cached.key}'}}"
        )[1]

    def pages(self, prefix: str, limit: int, revision: int = 0) -> Iterator[tuple[list[Version], int]]:
        """Yields the pages of a list at the revision of the first one, each with the number of remaining objects."""
        key = prefix
        while True:
            page = self.ask(
                f"KV/Range key: '{key}' range_end: '{end_of(prefix)}' limit: {limit} revision: {revision}"
            )
            yield list(map(version_of, page.kvs)), page.count - len(page.kvs)
            if not page.more:
                return
            key, revision = page.kvs[-1].key.decode() + r"\0", revision or page.header.revision

    def compact(self, number: int, revision: int) -> int:
        """Claims compaction ``number`` by the version of a key, and compacts if that was the last claim.

        Returns the number of the last claim.
        """
        key = "key: 'compact_rev_key'"
        claim = self.ask(
            f"KV/Txn compare {{{key} target: VERSION version: {number - 1}}} "
            f"success {{request_put {{{key} value: '{revision}'}}}} failure {{request_range {{{key}}}}}"
        )
        if not claim.succeeded:
            (last,) = claim.responses[0].response_range.kvs
            if int(last.value) != revision:
                return int(last.version)
        try:
            self.ask(f"KV/Compact revision: {revision}")
        except grpc.RpcError as error:
            if error.details() != COMPACTED:  # by an attempt whose response was lost
                raise
        return number

    def close(self) -> None:
        for member in self.members:
            member.close()


class Cacher:
    """The watch that fills the API server's cache. After a lost stream, it continues at the next member."""

    def __init__(self, storage: Storage, prefix: str, revision: int) -> None:
        self.revision = revision
        """The revision up to which all events have arrived, as the last event or progress notification says."""
        self.events: list[tuple[Version, str]] = []
        """Each change with the previous value."""
        self.compacted_at = 0
        self._prefix = prefix
        self._requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._closed = threading.Event()
        self._thread = threading.Thread(target=self._follow, args=(list(storage.members),), daemon=True)
        self._thread.start()

    def _follow(self, members: list[Calls]) -> None:
        for member in cycle(members):
            with suppress(grpc.RpcError):
                self._watch(member)
            self._requests.put(None)
            if self.compacted_at or self._closed.wait(0.05):
                return

    def _watch(self, member: Calls) -> None:
        requests = self._requests = queue.SimpleQueue()
        requests.put(
            request_of(
                f"Watch/Watch create_request {{key: '{self._prefix}' range_end: '{end_of(self._prefix)}' "
                f"start_revision: {self.revision + 1} prev_kv: true progress_notify: true}}"
            )
        )
        call = member.channel.stream_stream(path_of("Watch/Watch"), None, watch_pb2.WatchResponse.FromString)
        for response in call(iter(requests.get, None), metadata=[("hasleader", "true")]):
            self.events += [(version_of(each.kv), each.prev_kv.value.decode()) for each in response.events]
            if response.canceled:
                self.compacted_at = response.compact_revision
                return
            if not response.created:
                self.revision = (
                    response.events[-1].kv.mod_revision if response.events else response.header.revision
                )

    def events_until(self, revision: int) -> list[tuple[Version, str]]:
        """Requests the progress until it reaches ``revision``, as a consistent list from the cache does."""

        def is_fresh() -> bool:
            self._requests.put(request_of("Watch/Watch progress_request {}"))
            return self.revision >= revision

        eventually(is_fresh, f"progress to revision {revision}")
        return list(self.events)

    def close(self) -> None:
        """Ends the watch with its stream, which ends when the storage is closed."""
        self._closed.set()
