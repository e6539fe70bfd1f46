"""Read, change, and write if the key is unchanged. After a conflict, back off and begin again.

A write is never repeated after UnknownOutcome: the change could be applied twice.
"""

import asyncio
import inspect
import random
from collections.abc import Callable
from functools import partial
from typing import Any

from paxos_rsm.client.background import Background
from paxos_rsm.client.commands import to_bytes
from paxos_rsm.client.store_methods import StoreMethods
from paxos_rsm.client.txn import Compare, Op
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument

PAUSE_S_MAX = 0.5
"""Maximum seconds between two attempts."""


class Update:
    """One call of ``update``. ``change`` runs in the caller's task or thread, so it may use the client."""

    def __init__(
        self, client: StoreMethods, key: StrOrBytes, change: Callable[[Any], Any], timeout_s: float | None
    ) -> None:
        self._key = to_bytes(key)
        if not callable(change):
            raise InvalidArgument(f"update needs a function of the old value, not {change!r}")
        self._change = change
        self._client = client
        self._timeout_s = timeout_s
        self._revision = 0
        """Revision that wrote the value that was read; 0 if the key did not exist."""
        self._began = self._attempt_began = 0.0
        self._conflicts = 0

    async def run(self) -> bytes:
        while True:
            changed = self._change(await self._read())
            new = await self._write(await changed if inspect.isawaitable(changed) else changed)
            if new is not None:
                return new

    def run_in_thread(self, background: Background) -> bytes:
        if inspect.iscoroutinefunction(self._change):
            raise InvalidArgument("Client.update needs a plain function; AsyncClient can await one")
        while True:
            changed = self._change(background.run(self._read))
            if (new := background.run(partial(self._write, changed))) is not None:
                return new

    async def _read(self) -> bytes | None:
        self._attempt_began = asyncio.get_running_loop().time()
        self._began = self._began or self._attempt_began
        found = await self._client.get(self._key, timeout_s=self._timeout_s)
        self._revision = found.mod_revision
        return found.value

    async def _write(self, changed: Any) -> bytes | None:
        """Writes the value if the key is unchanged, and returns it. After a conflict, backs off and returns None."""
        new = to_bytes(changed, "the result of update's function")
        is_unchanged = Compare.mod_revision(self._key, "==", self._revision)
        put = Op.put(self._key, new, ignore_lease=self._revision > 0)
        if await self._client.txn([is_unchanged], [put], timeout_s=self._timeout_s):
            return new
        now = asyncio.get_running_loop().time()
        self._conflicts += 1
        # The back-off grows in multiples of the time that this attempt took.
        window_s = (now - self._attempt_began) * 2 ** min(self._conflicts, 16)
        pause_s = random.uniform(0, min(window_s, PAUSE_S_MAX))
        if self._timeout_s is not None and now + pause_s >= self._began + self._timeout_s:
            raise DeadlineExceeded(
                f"not executed: other clients changed {self._key!r} during each of {self._conflicts} attempts"
            )
        await asyncio.sleep(pause_s)
        return None
