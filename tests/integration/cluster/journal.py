"""A raw state machine that only one thread may use. As a program, it embeds its server, and takes that one's flags."""

import asyncio
import os
import signal
import sqlite3
import sys

from paxos_rsm import Server
from paxos_rsm.config import load_config
from paxos_rsm.machines.base import SimpleVersionedMachine


class Journal(SimpleVersionedMachine):
    code_version = int(os.environ.get("JOURNAL_VERSION", "1"))
    oldest_compatible_version = 1

    def __init__(self):
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.db.execute("create table lines(line)")

    def apply(self, command, at):
        self.db.execute("insert into lines values(?)", [command])
        return b"%d" % self.cluster_version

    def query(self, request):
        if request:
            raise ValueError("unknown query")
        return b" ".join(line for (line,) in self.db.execute("select line from lines order by rowid"))

    def dump(self):
        return b"%d %d %s" % (self.cluster_version, self.time_ms, self.query(b""))

    def load(self, state):
        version, time_ms, *lines = state.split()
        self.cluster_version, self.time_ms = int(version), int(time_ms)
        self.db.execute("delete from lines")
        self.db.executemany("insert into lines values(?)", zip(lines))


async def main(words):
    flags = {flag[2:].replace("-", "_"): value for flag, value in zip(words[::2], words[1::2], strict=True)}
    loop, server = asyncio.get_running_loop(), Server(load_config(flags, {}, None), Journal())
    loop.add_signal_handler(signal.SIGTERM, lambda: loop.create_task(server.stop()))
    loop.add_reader(0, os._exit, 1)  # the test has died
    async with server:
        await server.wait()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1:]))
