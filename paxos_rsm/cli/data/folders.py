"""Reads one level of keys and folders, for ``ls`` and for completion."""

import math
from typing import TYPE_CHECKING

from paxos_rsm.util.key_ranges import prefix_end

if TYPE_CHECKING:
    from paxos_rsm.client import AsyncClient

FIRST_KEY = b"\0"
KEYS_PER_NAME = 16
"""Keys to request for each name that the last page had. Pages grow among plain keys, and shrink among large folders."""
PAGE_KEYS_MAX = 1_000


async def names_under(
    client: "AsyncClient", prefix: bytes, *, enough: float = math.inf, serializable: bool = False
) -> list[bytes]:
    """Returns the names in key order. Reads no further page once it has ``enough`` names.

    If a page ends within a folder, the next page starts after that folder.
    """
    names: list[bytes] = []
    start, limit = prefix or FIRST_KEY, KEYS_PER_NAME
    while True:
        page = await client.range(
            start, prefix_end(prefix), limit=limit, keys_only=True, serializable=serializable
        )
        found: dict[bytes, None] = {}  # an ordered set
        for kv in page:
            stem, slash, _ = kv.key[len(prefix) :].partition(b"/")
            name = prefix + stem + slash
            found[name] = None
            start = prefix_end(name) if slash else name + b"\0"
        names += found
        if not page.more or len(names) >= enough:
            return names
        limit = min(KEYS_PER_NAME * len(found), PAGE_KEYS_MAX)
