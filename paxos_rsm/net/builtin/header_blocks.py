"""Header blocks (HPACK, RFC 7541): a decoder that remembers blocks, and an encoder without a table.

All calls of one connection bring nearly the same headers, so decoded blocks are kept while the dynamic table does not
change. We announce a table of size 0. Once the peer complies, an encoded field means the same wherever it stands. A
block with a new deadline or trace ID is then put together from cached parts::

    :method  :path  content-type  te | grpc-timeout: 29999871u | token: Xq3.17 | traceparent: 00-4bf92f35...
    the prefix, cached as a block      only the name is cached   a cached field  only the name is cached

We send no references to the dynamic table, so the same encoded headers are valid on every connection.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from itertools import dropwhile
from typing import Any, TypeVar

from hpack import Decoder, HPACKError
from hpack.hpack import encode_integer

from paxos_rsm.net.builtin.huffman import decode_huffman

Field = tuple[bytes, bytes]

MEMO_BYTES_MAX = 128 * 1024
"""Maximum bytes of blocks that a connection remembers. The same limit applies to fields."""
MEMO_ENTRY_BYTES_MAX = 32 * 1024
"""Larger blocks and fields are decoded each time."""
PREFIX_LENGTHS_MAX = 32
"""Maximum number of distinct prefix lengths that a connection remembers. Each costs a new block one lookup."""

SIZE_UPDATES_MAX = 2
"""Maximum changes of the dynamic table's size in one block (RFC 7541, 4.2). A block could hold many more."""

# Fields of HTTP/1.1 connections (RFC 9113, 8.2.2).
CONNECTION_FIELDS = frozenset(
    [b"connection", b"proxy-connection", b"keep-alive", b"transfer-encoding", b"upgrade"]
)
PSEUDO_FIELDS = frozenset([b":method", b":scheme", b":path", b":authority", b":status"])
REQUIRED_PSEUDO_FIELDS = frozenset([b":method", b":scheme", b":path"])
PREFIX_FIELDS = PSEUDO_FIELDS | {b"content-type", b"te", b"user-agent", b"grpc-accept-encoding"}
"""Fields that are the same in all calls of a method. None of them is metadata."""
NAME_BYTES = frozenset(b"!#$%&'*+-.^_`|~0123456789abcdefghijklmnopqrstuvwxyz")
FIELD_OVERHEAD_BYTES = 32
"""Overhead of a field in SETTINGS_MAX_HEADER_LIST_SIZE (RFC 9113, 6.5.2)."""


T = TypeVar("T")


class HeaderError(Exception):
    """The block cannot be decoded or is too large. The connection's compression state is lost with it."""


class Head:
    """A decoded header block. Streams with identical headers may share one, and cache its parsed form in ``note``."""

    __slots__ = ("fields", "is_interim", "is_request", "malformed", "note", "pseudo", "rest", "size")

    def __init__(self, fields: tuple[Field, ...]) -> None:
        self.fields = fields
        self.rest = tuple(dropwhile(lambda field: field[0] in PREFIX_FIELDS, fields))
        """The fields after a leading run of ``PREFIX_FIELDS``. They include all metadata."""
        self.size = sum(map(_size, fields))
        """Size in bytes, as SETTINGS_MAX_HEADER_LIST_SIZE counts it."""
        self.pseudo = {name: value for name, value in fields if name[:1] == b":"}
        # Trailers have no pseudo-header fields.
        self.is_request = bool(self.pseudo) and b":status" not in self.pseudo
        self.is_interim = self.pseudo.get(b":status", b"")[:1] == b"1"
        """Whether it is a response with a status of 1xx, before the real one."""
        self.malformed = _field_violation(fields) or _pseudo_field_violation(self.pseudo)
        """Why the headers are malformed by RFC 9113; empty if they are not."""
        self.note: Any = None

    def extended(self, more: tuple[Field, ...], size: int) -> "Head":
        """Returns a copy with a new size and further fields, which must be valid regular ones."""
        head = Head.__new__(Head)
        head.fields, head.rest, head.size = self.fields + more, self.rest + more, size
        head.pseudo, head.is_request, head.is_interim = self.pseudo, self.is_request, self.is_interim
        head.malformed, head.note = self.malformed, None
        return head

    def get(self, name: bytes) -> bytes | None:
        for each, value in self.fields:
            if each == name:
                return value
        return None


class _Memo(dict[bytes, T]):
    """A cache from encoded bytes to their decoded value. It is cleared when it would exceed ``MEMO_BYTES_MAX``."""

    bytes_left = MEMO_BYTES_MAX

    def remember(self, encoded: bytes, meaning: T, size: int) -> None:
        """Caches a decoded value of ``size`` bytes, unless it is too large. Clears a full cache first."""
        size += len(encoded)
        if size > MEMO_ENTRY_BYTES_MAX:
            return
        if size > self.bytes_left:
            self.forget()
        self.bytes_left -= size
        self[encoded] = meaning

    def forget(self) -> None:
        self.clear()
        self.bytes_left = MEMO_BYTES_MAX


class HeaderDecoder:
    """Decodes the header blocks of one connection, and caches the results because most calls repeat their headers.

    Pass every block, in order, because any of them may change HPACK's dynamic table.

    Invariant: cached blocks are valid for the current table. A block that changes the table clears that cache.
    """

    def __init__(self, list_bytes_max: int) -> None:
        """``list_bytes_max`` limits the decoded size of one header block."""
        self._decoder = Decoder(max_header_list_size=list_bytes_max)
        self._list_bytes_max = list_bytes_max
        self.known: _Memo[Head] = _Memo()
        """The cached blocks, decoded since the dynamic table last changed."""
        self._fields: _Memo[Field] = _Memo()
        """Valid regular fields, keyed by their encoding and by their encoded name. Used only without a table."""
        self._prefix_lengths: deque[int] = deque(maxlen=PREFIX_LENGTHS_MAX)
        """The encoded lengths of recent prefixes. The prefixes themselves are in ``known``."""
        self._has_table = True

    def decode(self, block: bytes) -> Head:
        """Decodes a block, using the caches if possible. Raises HeaderError."""
        if block in self.known:
            return self.known[block]
        if not self._has_table and (head := self._from_parts(block)):
            return head
        fields, is_cacheable = self._decode(block)
        head = Head(fields)
        if not is_cacheable:
            self.known.forget()
            return head
        self.known.remember(block, head, head.size)
        if not self._has_table and 0 < len(head.rest) < len(fields):
            self._remember_prefix(block, fields[: -len(head.rest)])
        return head

    def _decode(self, block: bytes) -> tuple[tuple[Field, ...], bool]:
        """Decodes a block with the hpack library. Returns its fields, and whether they may be cached.

        They may be cached if the block left the dynamic table unchanged. Raises HeaderError.
        """
        if _size_updates(block) > SIZE_UPDATES_MAX:
            raise HeaderError("a header block changes the size of the table too often")
        decoder = self._decoder
        table = decoder.header_table.dynamic_entries
        size, newest, count = decoder.header_table_size, table[0] if table else None, len(table)
        try:
            fields = tuple(
                _field(bytes(name), bytes(value)) for name, value in decoder.decode(block, raw=True)
            )
        except (HPACKError, IndexError, ValueError) as error:
            raise HeaderError(f"a header block cannot be decoded: {error!r:.200}") from None
        self._has_table = decoder.header_table_size > 0
        table = decoder.header_table.dynamic_entries
        # Compares identities: a new entry that replaces an equal one changes the table, too.
        is_same = len(table) == count and (table[0] if table else None) is newest
        return fields, is_same and decoder.header_table_size == size

    def _remember_prefix(self, block: bytes, fields: tuple[Field, ...]) -> None:
        """Caches the first ``fields`` of a block as if they were a block, unless one is encoded in an unusual way."""
        at = 0
        for _ in fields:
            if not (at := _field_span(block, at)[1]):
                return
        prefix = Head(fields)
        self.known.remember(block[:at], prefix, prefix.size)
        if at not in self._prefix_lengths:
            self._prefix_lengths.appendleft(at)

    def _from_parts(self, block: bytes) -> Head | None:
        """Decodes a block that has a cached prefix and then only valid regular fields. Otherwise returns None."""
        for at in self._prefix_lengths:
            if prefix := self.known.get(block[:at]):
                break
        else:
            return None
        more: list[Field] = []
        block_end, size, is_repeated = len(block), prefix.size, True
        # The margin covers the white space that we strip, and that the full decoder counts.
        size_max = self._list_bytes_max - 2 * block_end
        while at < block_end:
            value_at, end = _field_span(block, at)
            if not at < end <= block_end:
                return None
            if (field := self._fields.get(encoded := block[at:end])) is None:
                field, is_repeated = self._new_field(encoded, value_at - at), False
            if field is None or (size := size + _size(field)) > size_max:
                return None
            more.append(field)
            at = end
        head = prefix.extended(tuple(more), size)
        if is_repeated:  # blocks with a unique value would only evict the others
            self.known.remember(block, head, size)
        return head

    def _new_field(self, encoded: bytes, value_at: int) -> Field | None:
        """Decodes and caches a field. Returns None unless it is a valid regular one."""
        earlier = self._fields.get(name := encoded[:value_at])
        try:
            if earlier is None or encoded[value_at] & 0x7F == 0x7F:  # the length has several bytes
                (field,), _ = self._decode(encoded)
            else:
                value = encoded[value_at + 1 :]
                field = _field(earlier[0], decode_huffman(value) if encoded[value_at] & 0x80 else value)
        except (HeaderError, HPACKError):
            return None
        if _field_violation((field,), has_seen_regular=True):
            return None
        size = _size(field)
        if name and earlier is None:
            self._fields.remember(name, field, size)
        self._fields.remember(encoded, field, size)
        return field


def _field(name: bytes, value: bytes) -> Field:
    """Returns a field without white space around its value. grpcio sends that, though RFC 9113 (8.2.1) forbids it.

    ``grpc-message`` keeps its white space, which matters there and which gRPC libraries do not escape.
    """
    return name, value if name[:1] == b":" or name == b"grpc-message" else value.strip(b" \t")


def _size(field: Field) -> int:
    return len(field[0]) + len(field[1]) + FIELD_OVERHEAD_BYTES


def _size_updates(block: bytes) -> int:
    """Counts the dynamic table size updates at the start of a block. Stops once they exceed ``SIZE_UPDATES_MAX``."""
    at = count = 0
    while at < len(block) and 0x20 <= block[at] < 0x40 and count <= SIZE_UPDATES_MAX:  # RFC 7541, 6.3
        count += 1
        if block[at] == 0x3F:  # the size goes on in the next bytes
            at += 1
            while at < len(block) and block[at] & 0x80:
                at += 1
        at += 1
    return count


def _field_span(block: bytes, at: int) -> tuple[int, int]:
    """Returns the offsets of the value and the end of the field at ``at`` (RFC 7541, 6). Both are 0 for rare forms."""
    first = block[at]
    if first >= 0x80:  # both name and value by index
        return (at, at + 1) if first != 0xFF else (0, 0)
    if 0x20 <= first < 0x40:  # a change of the table's size
        return 0, 0
    index_max = 0x3F if first >= 0x40 else 0x0F  # a literal that is added to the table, or one that is not
    index = first & index_max
    try:
        if index == index_max and block[at := at + 1] & 0x80:  # no static entry needs more than two bytes
            return 0, 0
        value_at = at + 1 if index else _string_end(block, at + 1)
        return value_at, _string_end(block, value_at)
    except IndexError:
        return 0, 0


def _string_end(block: bytes, at: int) -> int:
    """Returns the offset after the string at ``at``. Raises IndexError if its length is cut or exceeds 3 bytes."""
    length = block[at] & 0x7F
    if length < 0x7F:
        return at + 1 + length
    if block[at + 1] < 0x80:
        return at + 2 + length + block[at + 1]
    if block[at + 2] < 0x80:
        return at + 3 + length + (block[at + 1] & 0x7F) + (block[at + 2] << 7)
    raise IndexError


def encode_field(name: bytes, value: bytes) -> bytes:
    """Encodes a header as an HPACK literal without indexing (RFC 7541, 6.2.2), which is valid on any connection."""
    return b"\0" + _encode_string(name) + _encode_string(value)


def encode_fields(fields: Iterable[Field]) -> bytes:
    return b"".join(encode_field(name, value) for name, value in fields)


def _encode_string(data: bytes) -> bytes:
    """Encodes an HPACK string literal: its length, then its bytes without Huffman coding (RFC 7541, 5.2)."""
    length = len(data)
    if length < 0x7F:
        return bytes((length,)) + data
    return bytes(encode_integer(length, 7)) + data


def _pseudo_field_violation(pseudo: Mapping[bytes, bytes]) -> str:
    """Returns why these pseudo-header fields are invalid (RFC 9113, 8.3.1 and 8.3.2); empty if they are not."""
    if b":status" in pseudo:
        return "" if len(pseudo) == 1 else "pseudo-header fields of a request stand beside :status"
    if not pseudo or pseudo.get(b":method") == b"CONNECT":
        return ""  # trailers, or a method without a handler
    missing = sorted(REQUIRED_PSEUDO_FIELDS.difference(pseudo))
    if missing:
        return f"the request has no {missing[0].decode()}"
    return "" if pseudo[b":path"] else "the request has an empty :path"


def _field_violation(fields: tuple[Field, ...], *, has_seen_regular: bool = False) -> str:
    """Returns why the headers are malformed by RFC 9113 (8.2, 8.3); empty if they are not."""
    seen_pseudo: set[bytes] = set()
    for name, value in fields:
        if name[:1] == b":":
            if has_seen_regular:
                return f"the pseudo-header field {name[:50]!r} comes after a regular one"
            if name in seen_pseudo:
                return f"the pseudo-header field {name!r} comes twice"
            if name not in PSEUDO_FIELDS:
                return f"there is no pseudo-header field {name[:50]!r}"
            seen_pseudo.add(name)
            if value != value.strip(b" \t"):
                return f"the value of {name!r} begins or ends with white space"
        else:
            has_seen_regular = True
            if not name or not NAME_BYTES.issuperset(name):
                return f"{name[:50]!r} is not a valid header field name"
            if name in CONNECTION_FIELDS or (name == b"te" and value.lower() != b"trailers"):
                return f"the header field {name!r} belongs to HTTP/1.1"
        if 0 in value or 10 in value or 13 in value:  # NUL, LF and CR; a number is found faster than bytes
            return f"the value of {name[:50]!r} has characters that no header may have"
    return ""
