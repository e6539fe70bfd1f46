"""Reads one level of keys and folders, for ``ls`` and for completion, and recognizes the name of a folder."""

import math
import shlex
from contextlib import suppress
from typing import TYPE_CHECKING

from paxos_rsm.cli.direct import ask_any
from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.output import one_line
from paxos_rsm.errors import ClientError
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.util.os import system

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


def folder_note(settings: GlobalOptions, key: bytes) -> str | None:
    """Returns a hint for ``history`` and ``log`` if ``key`` ends with a slash, or is known to have keys under it."""
    folder = key.removesuffix(b"/") + b"/"
    request = {"key": folder, "range_end": prefix_end(folder), "count_only": True, "serializable": True}
    with suppress(ClientError):  # the user may lack the permission, or the cluster a store
        if key == folder or ask_any(settings, "KV/Range", **request).count:
            command = f"{system.UNIT} log {shlex.quote(one_line(folder))} --prefix"
            return f"'{one_line(key)}' names a folder; for changes to the keys under it, run `{command}`"
    return None
