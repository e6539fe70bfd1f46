"""Namespaces: views of the store that add a prefix to every key on the way out and remove it on the way in.

A range without an end stops at the end of the prefix. The key that equals the prefix is not part of the view.
"""

from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.util.arguments import checked_flag
from paxos_rsm.v1 import kv_pb2 as pb

NO_END = b"\0"
EMPTY_KEY = "etcdserver: key is not provided"


class Namespace:
    __slots__ = ("length", "objects", "of_objects", "prefix")

    def __init__(self, prefix: bytes, objects: bool | None = None, of_objects: str = "") -> None:
        self.objects = objects
        """Whether this namespace has its own replicated objects. None: the program has not said."""
        self.of_objects = of_objects
        """The prefix of their names."""
        self.prefix = prefix
        self.length = len(prefix)
        """Number of bytes to remove from keys of the store."""

    def within(self, prefix: StrOrBytes, objects: bool | None = None) -> "Namespace":
        """Returns the namespace ``prefix`` inside this one. Raises InvalidArgument if it is empty."""
        inner = to_bytes(prefix, "a namespace's prefix")
        if not inner:
            raise InvalidArgument("a namespace has a prefix, such as 'app/'; this one is empty")
        whole = self.prefix + inner
        objects = self.objects if objects is None else checked_flag("objects", objects)
        if not objects:
            return Namespace(whole, objects, self.of_objects)
        text = whole.decode(errors="replace")
        if text.encode() != whole or "\0" in text:
            raise InvalidArgument(f"with objects=True, a prefix is text without zero bytes, not {whole!r}")
        return Namespace(whole, objects, text)

    def key(self, key: StrOrBytes) -> bytes:
        """Returns the key with the prefix. An empty key raises InvalidArgument here, or at the root in the store."""
        return self._prefixed(to_bytes(key)) if self.prefix else to_bytes(key)

    def _prefixed(self, key: bytes) -> bytes:
        if not key:
            raise InvalidArgument(EMPTY_KEY)
        return self.prefix + key

    def bounds(self, bounds: tuple[bytes, bytes]) -> tuple[bytes, bytes]:
        """Adds the prefix to the ``(key, range_end)`` of a request."""
        if not self.prefix:
            return bounds
        key, end = bounds
        if end == NO_END:
            return self._prefixed(key), prefix_end(self.prefix)
        return self._prefixed(key), self.prefix + end if end else b""

    def strip(self, keys: tuple[bytes, ...]) -> tuple[bytes, ...]:
        """Returns the keys that lie in the view, without the prefix."""
        if not self.prefix:
            return keys
        return tuple(key[self.length :] for key in keys if key.startswith(self.prefix) and key != self.prefix)

    def txn(self, txn: pb.TxnRequest) -> pb.TxnRequest:
        """Returns a copy of the transaction with the prefix added to all keys. The root returns the original."""
        if not self.prefix:
            return txn
        inner = pb.TxnRequest()
        inner.CopyFrom(txn)
        self._add_prefix(inner)
        return inner

    def _add_prefix(self, txn: pb.TxnRequest) -> None:
        for compare in txn.compare:
            compare.key, compare.range_end = self.bounds((compare.key, compare.range_end))
        for op in (*txn.success, *txn.failure):
            match op.WhichOneof("request"):
                case "request_put":
                    op.request_put.key = self._prefixed(op.request_put.key)
                case "request_range":
                    read = op.request_range
                    read.key, read.range_end = self.bounds((read.key, read.range_end))
                case "request_delete_range":
                    delete = op.request_delete_range
                    delete.key, delete.range_end = self.bounds((delete.key, delete.range_end))
                case "request_txn":
                    self._add_prefix(op.request_txn)


ROOT = Namespace(b"")
