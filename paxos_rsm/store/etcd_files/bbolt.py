"""Reads and writes files of bbolt, the database in which etcd keeps its state.

    page 0, page 1    PAGE | META | CHECKSUM, of the last two transactions; the newer valid one counts
    other pages       PAGE | an element for each item | the bytes of the items

A *bucket* is a B+ tree with items in the order of their keys. Leaf pages have the items. Branch pages have the first
key of each page below. Content that does not fit in a page continues in the next ones. The items of the root bucket are
the other buckets: BUCKET names the root page of one, or a small page follows it.

Numbers are little-endian, as on every machine for which etcd is released. Only the first two pages have checksums. The
reader checks whatever connects the pages, but it cannot notice a changed value.

A file is written in one pass. Before that, a :class:`Plan` for each bucket divides its items into pages.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import chain, islice
from operator import lt
from struct import Struct
from typing import TypeAlias

from paxos_rsm.util.structs import mutable

PAGE_BYTES = 4096
"""Size of the pages that we write."""
PAGE_SIZES = tuple(1024 << power for power in range(7))
"""Possible sizes of a page. bbolt takes that of the system's memory."""

PAGE = Struct("<QHHI")  # number, kind, elements, further pages in which it continues
# MAGIC, VERSION, page size, 0, root page, 0, page of the free list, number of pages, transaction
META = Struct("<IIIIQQQQQ")
CHECKSUM = Struct("<Q")
LEAF = Struct("<IIII")  # 1 for a bucket, offset from here to the key, bytes of the key, bytes of the value
BRANCH = Struct("<IIQ")  # offset from here to the key, bytes of the key, page
BUCKET = Struct("<QQ")  # root page, or 0 if it follows; a counter for programs

MAGIC, VERSION = 0xED0CDAED, 2
IS_BRANCH, IS_LEAF, IS_META, IS_FREE_LIST = 1, 2, 4, 16
FREE_LIST_PAGE, ROOT_PAGE = 2, 3
"""Where we write the empty list of free pages, and the root bucket."""

Item: TypeAlias = tuple[bytes, bytes]
"""Key and value."""


def is_database(start: bytes) -> bool:
    """Whether a file that starts with these bytes seems to be a database."""
    return start[PAGE.size :].startswith(MAGIC.to_bytes(4, "little"))


def _fnv(data: bytes) -> int:
    """Returns the FNV-1a hash of 64 bits."""
    return reduce(lambda hashed, byte: (hashed ^ byte) * 0x100000001B3 % (1 << 64), data, 0xCBF29CE484222325)


# ---- reading -------------------------------------------------------------------------------------------------


class Database:
    """The last transaction in a file. All methods raise ValueError if the file is damaged."""

    def __init__(self, read: Callable[[int, int], bytes], size: int) -> None:
        """``read(length, offset)`` returns a part of the file, ``size`` is that of the whole file."""
        self._read = read
        metas = [meta for at in (0, *PAGE_SIZES) if (meta := self._meta(at)) is not None]
        if not metas:
            raise ValueError("neither of its first two pages matches its checksum")
        _, self._page_bytes, self._pages, root = max(metas)
        self.bytes = self._pages * self._page_bytes
        """The part of the file that is in use."""
        if size < self.bytes:
            raise ValueError(f"it has {size} bytes instead of {self.bytes}: it was cut off")
        self._buckets: dict[bytes, tuple[int, bytes]] = {}
        """The root page of each bucket, or 0 and the page itself."""
        for items in self._leaves(root, b"", is_root=True):
            for name, value in items:
                if len(value) < BUCKET.size:
                    raise ValueError(f"the bucket {name[:20]!r} names no page")
                self._buckets[name] = BUCKET.unpack_from(value)[0], value[BUCKET.size :]

    def _meta(self, at: int) -> tuple[int, int, int, int] | None:
        """Returns transaction, page size, number of pages and root page of the meta page at ``at``; None if invalid."""
        data = self._read(PAGE.size + META.size + CHECKSUM.size, at)[PAGE.size :]
        if data[META.size :] != CHECKSUM.pack(_fnv(data[: META.size])):
            return None
        magic, version, page_bytes, _, root, _, _, pages, transaction = META.unpack_from(data)
        if (magic, version) != (MAGIC, VERSION) or page_bytes not in PAGE_SIZES or at not in (0, page_bytes):
            return None
        return transaction, page_bytes, pages, root

    @property
    def buckets(self) -> list[bytes]:
        return list(self._buckets)

    def items(self, bucket: bytes) -> Iterator[list[Item]]:
        """Yields the items of a bucket in order, a page at a time. Yields nothing if the bucket does not exist."""
        return self._leaves(*self._buckets[bucket]) if bucket in self._buckets else iter(())

    def _leaves(self, root: int, inline: bytes, *, is_root: bool = False) -> Iterator[list[Item]]:
        """Walks a bucket's tree in key order, and yields the items of each leaf. Root 0 means the page ``inline``."""
        # Each entry has the lowest key that a page may have, and the page's number.
        stack = [(b"", root)]
        last_key, pages_left = b"", self._pages
        while stack:
            lowest_key, number = stack.pop()
            data = self._page(number) if number else inline
            pages_left -= 1
            if pages_left < 0 or len(data) < PAGE.size:
                raise ValueError(f"page {number} does not belong to its bucket")
            _, kind, count, _ = PAGE.unpack_from(data)
            if kind == IS_BRANCH and count:
                children = _children(data, count, number)
                _check_order([key for key, _ in children], lowest_key, last_key, number)
                stack += reversed(children)
            elif kind == IS_LEAF:
                items = _leaf_items(data, count, number, is_root)
                if items:
                    _check_order([key for key, _ in items], lowest_key, last_key, number)
                    last_key = items[-1][0]
                yield items
            else:
                raise ValueError(f"page {number} has {count} elements of the kind {kind}")

    def _page(self, number: int) -> bytes:
        """Reads a page together with its overflow pages."""
        data = self._read(self._page_bytes, number * self._page_bytes) if 2 <= number < self._pages else b""
        if len(data) < self._page_bytes:
            raise ValueError(f"there is no page {number}")
        stored_number, _, _, overflow = PAGE.unpack_from(data)
        if stored_number != number or overflow >= self._pages - number:
            raise ValueError(f"something else is in the place of page {number}")
        return (
            data + self._read(overflow * self._page_bytes, (number + 1) * self._page_bytes)
            if overflow
            else data
        )


def _children(data: bytes, count: int, number: int) -> list[tuple[bytes, int]]:
    """Returns the first key and the page number of each child of a branch page."""
    children = []
    for at in _element_offsets(data, BRANCH, count, number):
        offset, key_bytes, page = BRANCH.unpack_from(data, at)
        start, end = at + offset, at + offset + key_bytes
        if end > len(data):
            raise ValueError(f"a key of page {number} is outside of it")
        children.append((data[start:end], page))
    return children


def _leaf_items(data: bytes, count: int, number: int, are_buckets: bool) -> list[Item]:
    items = []
    for at in _element_offsets(data, LEAF, count, number):
        is_bucket, offset, key_bytes, value_bytes = LEAF.unpack_from(data, at)
        start = at + offset
        middle = start + key_bytes
        end = middle + value_bytes
        if end > len(data) or is_bucket != are_buckets:
            raise ValueError(f"an item of page {number} is outside of it, or of another kind")
        items.append((data[start:middle], data[middle:end]))
    return items


def _element_offsets(data: bytes, element: Struct, count: int, number: int) -> range:
    end = PAGE.size + count * element.size
    if end > len(data):
        raise ValueError(f"page {number} is too short for {count} elements")
    return range(PAGE.size, end, element.size)


def _check_order(keys: list[bytes], start: bytes, last: bytes, number: int) -> None:
    """Checks that keys are in order, not before ``start``, and after ``last``, the one of the previous page."""
    if keys[0] < start or keys[0] <= last or not all(map(lt, keys, islice(keys, 1, None))):
        raise ValueError(f"the keys of page {number} are out of order")


# ---- writing -------------------------------------------------------------------------------------------------


@mutable
class PlannedPage:
    """A page to be written, including its overflow pages."""

    first_key: bytes = b""
    items: int = 0
    bytes: int = PAGE.size

    @property
    def span(self) -> int:
        """The number of pages that it takes."""
        return -(-self.bytes // PAGE_BYTES)


class Plan:
    """Divides the items of a bucket into pages."""

    def __init__(self) -> None:
        self.pages = [PlannedPage()]

    def add(self, items: Iterable[tuple[bytes, int]]) -> None:
        """Adds the next items, each as its key and the size of its value."""
        planned = self.pages[-1]
        for key, value_bytes in items:
            size = LEAF.size + len(key) + value_bytes
            # As in bbolt, a page has at least two items. So each level of branches is smaller than the one below.
            if planned.items >= 2 and planned.bytes + size > PAGE_BYTES:
                planned = PlannedPage()
                self.pages.append(planned)
            if not planned.items:
                planned.first_key = key
            planned.items += 1
            planned.bytes += size


class Writer:
    """Writes a file of buckets whose items were all added to a :class:`Plan`."""

    def __init__(self, plans: Mapping[bytes, Plan]) -> None:
        self._plans = dict(sorted(plans.items()))
        self._branches: dict[bytes, list[bytes]] = {}
        """The branch pages of each bucket, which follow its leaves."""
        roots: list[Item] = []
        page = ROOT_PAGE + 1
        for name, plan in self._plans.items():
            root, self._branches[name], page = _branches(plan, page)
            roots.append((name, BUCKET.pack(root, 0)))
        self._start = [_meta_page(0, page), _meta_page(1, page), _page(FREE_LIST_PAGE, IS_FREE_LIST)]
        self._start.append(_leaf_page(ROOT_PAGE, roots, are_buckets=True))
        self.bytes = page * PAGE_BYTES
        """Size of the file."""

    def pages(self, buckets: Mapping[bytes, Iterable[Sequence[Item]]]) -> Iterator[bytes]:
        """Yields the file in parts. ``buckets`` has the items in batches; an empty part after each allows a pause.

        Raises ValueError if they are not those of the plan.
        """
        yield from self._start
        number = ROOT_PAGE + 1
        for name, plan in self._plans.items():
            buffered: list[Item] = []
            batches = iter(buckets[name])
            for planned in plan.pages:
                while len(buffered) < planned.items and (batch := next(batches, None)) is not None:
                    buffered += batch
                    yield b""
                page = _leaf_page(number, buffered[: planned.items])
                if len(page) != planned.span * PAGE_BYTES:
                    raise ValueError(f"the items of the bucket {name!r} are not those that were planned")
                yield page
                del buffered[: planned.items]
                number += planned.span
            yield from self._branches[name]
            number += sum(map(len, self._branches[name])) // PAGE_BYTES


def _branches(plan: Plan, page: int) -> tuple[int, list[bytes], int]:
    """Builds the branch pages for leaves that start at ``page``. Returns the root, these pages, and the next page."""
    below = []
    for planned in plan.pages:
        below.append((planned.first_key, page))
        page += planned.span
    branches = []
    while len(below) > 1:
        level = Plan()
        level.add((key, 0) for key, _ in below)
        children, below = iter(below), []
        for planned in level.pages:
            branches.append(_branch_page(page, list(islice(children, planned.items))))
            below.append((planned.first_key, page))
            page += planned.span
    return below[0][1], branches, page


def _meta_page(number: int, pages: int) -> bytes:
    meta = META.pack(MAGIC, VERSION, PAGE_BYTES, 0, ROOT_PAGE, 0, FREE_LIST_PAGE, pages, number)
    return _page(number, IS_META, content=meta + CHECKSUM.pack(_fnv(meta)))


def _branch_page(number: int, children: Sequence[tuple[bytes, int]]) -> bytes:
    elements, offset = [], len(children) * BRANCH.size
    for key, page in children:
        elements.append(BRANCH.pack(offset, len(key), page))
        offset += len(key) - BRANCH.size
    keys = b"".join(key for key, _ in children)
    return _page(number, IS_BRANCH, len(children), b"".join(elements) + keys)


def _leaf_page(number: int, items: Sequence[Item], *, are_buckets: bool = False) -> bytes:
    elements, offset = [], len(items) * LEAF.size
    for key, value in items:
        elements.append(LEAF.pack(are_buckets, offset, len(key), len(value)))
        offset += len(key) + len(value) - LEAF.size
    return _page(number, IS_LEAF, len(items), b"".join(elements) + b"".join(chain.from_iterable(items)))


def _page(number: int, kind: int, count: int = 0, content: bytes = b"") -> bytes:
    pages = -(-(PAGE.size + len(content)) // PAGE_BYTES)
    return (PAGE.pack(number, kind, count, pages - 1) + content).ljust(pages * PAGE_BYTES, b"\0")
