"""Runs blocking clients in threads, while the test's event loop runs the server."""

import threading

from paxos_rsm import Client
from tests.unit.client.programs import in_thread


async def run(server, work):
    """Calls ``work`` with a blocking client in another thread. Checks that closing ends the client's thread."""

    def with_client():
        with Client(server.endpoint, timeout_s=30) as kv:
            work(kv)
        assert background_threads() == []

    await in_thread(with_client)


def background_threads():
    """Returns the running event loop threads of blocking clients."""
    return [thread for thread in threading.enumerate() if thread.name == "paxos_rsm client"]
