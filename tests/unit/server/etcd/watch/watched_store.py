"""A store that feeds a watch hub without a server."""

import asyncio

from paxos_rsm.server.etcd.watch.watch_hub import WatchHub
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import DeleteRange, Put


class Store:
    """A key-value machine, and the two callbacks that a hub registers at its replica."""

    def __init__(self):
        self.kv = KeyValueMachine(KvCodec())
        self.notify = self.installing = lambda *_: None

    def watch_applied(self, applied):
        self.notify = applied

    def watch_install(self, installing):
        self.installing = installing

    def turn(self, *commands):
        """Executes commands as if in one turn. Returns the new revision."""
        for command in commands:
            self.kv.execute(command)
        self.notify()
        return self.kv.revision

    def put(self, key, value=b""):
        return self.turn(Put(key, value))

    def hub(self, **options):
        """Returns a hub over this store. ``slice_records`` and ``slice_deliveries`` limit its work in one turn."""
        hub = WatchHub(self, self.kv)
        self.kv.on_compaction = hub.compacting
        self.kv.on_jump = hub.jumped
        for name, value in options.items():
            setattr(hub, name, value)
        return hub

    def delete(self, key, range_end=b""):
        return self.turn(DeleteRange(key, range_end))


async def settled(hub):
    """Waits until the hub has nothing left to do."""
    while hub._step_due:  # noqa: ASYNC110 (there is no event to wait for)
        await asyncio.sleep(0)
