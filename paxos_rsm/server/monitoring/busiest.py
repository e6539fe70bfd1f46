"""Finds the busiest keys and clients of the last minute, from samples of the requests.

One in :data:`EVERY` requests is sampled on average. The gaps are random, because requests may follow a regular
pattern. The other requests cost only a counter::

    busiest.left -= len(commands)
    if busiest.left <= 0:
        busiest.take(commands, call, is_write=True)
"""

import random
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from heapq import nlargest
from typing import Any, NamedTuple, TypeVar

from paxos_rsm.calls.callers.identity import CallOrigin, address_of
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.store.codec import decode_command
from paxos_rsm.store.machine.types import Txn
from paxos_rsm.v1 import admin_pb2 as pb

EVERY = 100
"""Average number of requests for one sample."""
SAMPLES_MAX = 10_000
"""Maximum number of samples to keep. With more requests, they are from less than a minute."""
MINUTE_S = 60
SHOWN = 10
SAMPLES_MIN = 5
"""Minimum number of samples of a busy key or client. With fewer, the rate would be a guess."""
KEY_BYTES_MAX = 1_000
"""Maximum bytes of a key to keep."""
HELD = ("request_bytes", "answer_bytes", "event_bytes")
"""The fields of BusyClient for the three pools of the memory budget."""

T = TypeVar("T")


class _Sample(NamedTuple):
    at: float
    key: bytes
    """Empty: the request has no key."""
    client: CallOrigin
    is_write: bool


class Busiest:
    """Keeps samples of recent requests, the oldest first. Each one stands for :data:`EVERY` requests."""

    def __init__(
        self,
        client_of: Callable[[ServerCall], CallOrigin],
        *,
        has_store: bool,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``has_store``: requests are those of the key-value store."""
        self._client_of = client_of
        self._has_store = has_store
        self._clock = clock
        self._began_at = clock()
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES_MAX)
        self.left = _next_gap()
        """Number of requests until the next sample. The caller that counts it below 1 must call :meth:`take`."""

    def take(self, commands: Sequence[bytes], call: ServerCall, *, is_write: bool) -> None:
        """Samples the encoded commands or queries that have just brought ``left`` down to zero or below."""
        client = self._client_of(call)
        now = self._clock()
        while self.left <= 0:
            # Sample the command at which the count reached zero. `-left` commands follow it.
            key = _key_of(commands[self.left - 1]) if self._has_store else b""
            self._samples.append(_Sample(now, key, client, is_write))
            self.left += _next_gap()

    def busy_keys(self) -> list[pb.BusyKey]:
        """Returns the busiest keys, each with the client that uses it most."""
        keys = []
        for key, samples in self._largest(lambda sample: sample.key):
            clients = Counter(sample.client for sample in samples)
            client = clients.most_common(1)[0][0]
            top_client = pb.Client(**client._asdict())
            rates = self._rates(samples)
            keys.append(pb.BusyKey(key=key, client=top_client, more_clients=len(clients) - 1, **rates))
        return keys

    def busy_clients(
        self, watches: Mapping[CallOrigin, int], held: Mapping[str, Sequence[int]]
    ) -> list[pb.BusyClient]:
        """Returns the clients with the most requests, then those in ``watches`` and ``held``.

        ``watches`` has their numbers of watches, ``held`` the bytes of their requests, answers and events, by peer.
        """
        busy = dict(self._largest(lambda sample: sample.client))
        known = {client.address: client for client in (*watches, *busy)}
        sizes = {}
        for peer, pool_bytes in held.items():
            address = address_of(peer)
            sizes[known.get(address, CallOrigin(address, ""))] = dict(zip(HELD, pool_bytes, strict=True))
        return [
            pb.BusyClient(
                client=pb.Client(**client._asdict()),
                watches=watches.get(client, 0),
                **self._rates(busy.get(client, ())),
                **sizes.get(client, {}),
            )
            for client in dict.fromkeys((*busy, *watches, *sizes))
        ]

    def _largest(self, group_of: Callable[[_Sample], T]) -> list[tuple[T, list[_Sample]]]:
        """Groups the samples of the last minute, and returns the largest groups."""
        samples = self._samples
        since = self._clock() - MINUTE_S
        while samples and samples[0].at < since:
            samples.popleft()
        groups: dict[T, list[_Sample]] = defaultdict(list)
        for sample in samples:
            if group := group_of(sample):
                groups[group].append(sample)
        largest = nlargest(SHOWN, groups.items(), key=lambda each: len(each[1]))
        return [each for each in largest if len(each[1]) >= SAMPLES_MIN]

    def _rates(self, samples: Iterable[_Sample]) -> dict[str, Any]:
        """Estimates the writes and reads per second that these samples stand for."""
        is_full = len(self._samples) == SAMPLES_MAX
        since = self._samples[0].at if is_full else self._began_at
        seconds = min(max(self._clock() - since, 1), MINUTE_S)
        by_is_write = Counter(sample.is_write for sample in samples)
        return {
            "writes_per_s": EVERY * by_is_write[True] / seconds,
            "reads_per_s": EVERY * by_is_write[False] / seconds,
        }


def _next_gap() -> int:
    return random.randrange(1, 2 * EVERY)


def _key_of(command: bytes) -> bytes:
    """Returns the key of a command or a query; of a transaction, the first key that it may change or read."""
    decoded: Any = decode_command(command)
    while isinstance(decoded, Txn):
        parts = (*decoded.success, *decoded.failure, *decoded.compare)
        decoded = parts[0] if parts else None
    key: bytes = getattr(decoded, "key", b"")
    return key[:KEY_BYTES_MAX]
