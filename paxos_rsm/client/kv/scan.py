"""Reads a range page by page, all at the revision of the first page.

Pages start small, and each is sized by the previous one. If large values follow small ones, a page can be too large for
a slow link. The scan then retries with a single key, and keeps its pages small until it has passed the failed one.
"""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable

from paxos_rsm.client.kv.commands import range_query, range_result
from paxos_rsm.client.kv.namespace import Namespace
from paxos_rsm.client.transport.reads import Answer
from paxos_rsm.client.types import KeyValue
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, Unavailable
from paxos_rsm.v1 import kv_pb2 as pb

PAGE_BYTES = 512 * 1024
"""Intended size of a page: far below gRPC's default limit of 4 MiB."""
FIRST_LIMIT = 16
GROWTH_MAX = 8


class AsyncScan:
    """Iterates over the keys of a range, in order, once; see :meth:`AsyncClient.scan`."""

    def __init__(
        self,
        query: Callable[[bytes, bool], Awaitable[Answer]],
        request: pb.RangeRequest,
        page: int,
        namespace: Namespace,
        discard_late_answers: Callable[[], None] = lambda: None,
        is_receiving: Callable[[], bool] = lambda: False,
    ) -> None:
        """``request`` covers the whole range, and is updated for each page."""
        if type(page) is not int or page < 1:
            raise InvalidArgument(f"page={page!r} is not a number of keys")
        self._query = query
        self._request = request
        self._page = page
        self._namespace = namespace
        self._discard_late_answers = discard_late_answers
        self._is_receiving = is_receiving
        self._has_begun = self._done = False
        self._suspect_keys = 0
        """Number of unread keys of the last page that timed out."""
        self._suspect_limit = page
        """Maximum number of keys in a page while there are such keys."""
        self._unread: deque[KeyValue] = deque()
        """The rest of a page, so that a loop can continue after an earlier one that was left."""
        request.limit = min(page, FIRST_LIMIT)

    @property
    def revision(self) -> int:
        """Store revision that the scan reads, or 0 before the first page."""
        return self._request.revision

    async def next_page(self) -> tuple[KeyValue, ...]:
        """Returns the next page, which is empty at the end. Raises Compacted if the revision has been compacted."""
        if self._unread:
            rest = tuple(self._unread)
            self._unread.clear()
            return rest
        request = self._request
        while not self._done:
            answer = await self._read_page()
            page = await range_result(answer, self._namespace.length)
            request.revision = request.revision or page.revision
            request.serializable = False  # another server may not have reached this revision yet
            self._has_begun, self._done = True, not page.more or not page.kvs
            if page.kvs:
                last_key = self._namespace.prefix + page.kvs[-1].key
                if request.sort_order == pb.RangeRequest.DESCEND:
                    request.range_end = last_key
                else:
                    request.key = last_key + b"\0"
                fits = PAGE_BYTES * len(page) // max(len(answer.result), 1)
                self._suspect_keys = max(0, self._suspect_keys - len(page))
                limit_max = self._suspect_limit if self._suspect_keys else self._page
                request.limit = max(1, min(fits, request.limit * GROWTH_MAX, limit_max))
            return page.kvs
        return ()

    async def _read_page(self) -> Answer:
        """Reads the next page. If it times out, retries once with a single key.

        The first page is retried only while data is arriving, so that an outage is reported after one timeout.
        """
        request = self._request
        try:
            return await self._query(range_query(request), request.serializable)
        except (DeadlineExceeded, Unavailable) as timeout:
            if request.limit == 1 or not (self._has_begun or self._is_receiving()):
                raise
            self._suspect_limit = FIRST_LIMIT if request.limit > FIRST_LIMIT else 1
            self._suspect_keys, request.limit = request.limit, 1
            self._discard_late_answers()
            try:
                return await self._query(range_query(request), request.serializable)
            except Unavailable:
                raise timeout from None  # the second error would blame the stream that was just replaced

    async def __aiter__(self) -> AsyncIterator[KeyValue]:
        while page := await self.next_page():
            self._unread.extend(page)
            while self._unread:
                yield self._unread.popleft()
