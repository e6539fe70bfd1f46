"""Refuses to start an asyncio watch implicitly once it may have missed changes."""

import asyncio

from paxos_rsm.errors import InvalidArgument


class ImplicitStart:
    """Permits a watch without a position to start at its first read, if that read follows its creation at once.

    ``watch()`` is no coroutine, so it cannot wait for a server. A program that awaits something else before it reads
    would miss the changes in between. The permission lasts for two turns of the event loop, because ``create_task`` and
    ``wait_for`` take one turn to begin the read.
    """

    def __init__(self) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:  # any time may pass until a loop runs
            self._is_permitted = False
        else:
            self._is_permitted = True
            loop.call_soon(loop.call_soon, self._expire)

    def _expire(self) -> None:
        self._is_permitted = False

    def check(self) -> None:
        """Raises InvalidArgument if it is too late to start the watch implicitly."""
        if not self._is_permitted:
            raise InvalidArgument(
                "this watch was not started, so it may have missed changes; use it in `async with`, or await its "
                "start() right after you create it"
            )
