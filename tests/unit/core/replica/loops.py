"""A log and links in memory for a lone ReplicaLoop.

Programs outside the repository that reproduce faults import these. Tests use tests/stage.py.
"""

import asyncio

WAIT_S = 20


class Writer:
    """A log whose writes are durable after one iteration of the event loop."""

    def __init__(self, loop):
        self.loop = loop

    def submit(self, batch_number, writes, sync=True):
        self.loop.on_durable(batch_number)

    def run(self, work):
        """Skips the work, because there are no files."""

    def close(self):
        pass


class Hub:
    def __init__(self):
        self.loops = {}
        self.members = {}


class Wire:
    """The links of a member that has no peers."""

    def __init__(self, hub, me):
        pass

    async def start(self):
        pass

    def send(self, envelopes):
        pass

    def form(self, configuration):
        pass

    def distances_ms(self):
        return {}

    def least_level(self):
        return 1

    def all_know(self, message):
        return True

    def arrived(self):
        return []

    async def close(self):
        pass


async def until(condition):
    async with asyncio.timeout(WAIT_S):
        while not condition():  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0.005)
