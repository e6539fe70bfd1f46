"""Writes the archive ``NAME.tar.xz``. It ran in the root of this repository, with the package of commit 70f679be::

    python -m tests.compatibility.effect_log.record NAME

Never record the data again with later code: that would hide the changes that the data must find.
"""

import asyncio
import sys
import tarfile
import time
from contextlib import closing, suppress
from pathlib import Path

from paxos_rsm import AsyncClient, Compare, Op, UnknownOutcome
from paxos_rsm.objects import Folder
from paxos_rsm.recipes import Counter
from paxos_rsm.testing import LocalCluster
from tests.compatibility.effect_log.classes import (
    DELAY_S,
    SCALARS,
    SHOP_VERSION,
    YEARS_S,
    Depot,
    Library,
    Mails,
    Shop,
)
from tests.compatibility.object_log.record import anonymous
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.waiting import eventually, same_state

FOLDER = Path(__file__).resolve().parent
STORED_IN = ("both", "log", "snapshot")
"""The names of the depots, also in the folder. All get the same calls, and a name says where their effects are."""
OBJECTS = {
    "healthy": {**dict.fromkeys(STORED_IN, Depot), "depots/": Depot, "library": Library, "shop": Shop},
    "poisoned": {"mails": Mails, "sent": Counter},
}


def reach_next_digest(client):
    """Fills the 64 slots after which servers compute a digest for their comparison. Changes no key."""
    for _ in range(64):
        client.delete("absent")


def record_healthy(cluster, client):
    shop, library = client.object(Shop, "shop"), client.object(Library, "library")
    both, log, snapshot = (
        [client.object(Depot, each) for each in (name, f"depots/{name}")] for name in STORED_IN
    )

    # 1. A deployment retires a dict.
    for version in ("1", "2"):
        cluster.kill()
        for server in cluster:
            server.environment[SHOP_VERSION] = version
            server.log_path.unlink(missing_ok=True)
        cluster.start()
        shop.sell()
    eventually(lambda: all("agree on a class" in each for each in cluster.logs().values()), "agreement")

    # 2. These calls end up in the snapshot.
    library.write("snapshot")
    for depot in (*snapshot, *both, client.object(Depot, "depots/deleted")):
        depot.fill(SCALARS)
    client.txn([], [Op.put("snapshot", "1"), *(Op.call(depot, Depot.change) for depot in snapshot)])
    reach_next_digest(client)
    first_timer_due = time.monotonic() + DELAY_S
    for depot in snapshot:
        depot.set_timers()
    eventually(lambda: same_state(cluster), "equal states")
    printed(cluster, "snapshot", "take")

    # 3. These calls are only in the log.
    shop.sell()
    library.write("log")
    client.object(Folder, "depots/").delete("deleted")
    for depot in log:
        depot.fill(SCALARS)
        depot.change()
    client.txn([], [Op.put("log", "2"), *(Op.call(depot, Depot.change) for depot in both)])
    reach_next_digest(client)
    for depot in (*both, *log):
        depot.set_timers()
    eventually(lambda: same_state(cluster), "equal states")
    cluster.kill()
    assert time.monotonic() < first_timer_due, "a timer may have fired; record again on an idle machine"
    assert not any("level=error" in each for each in cluster.logs().values())


async def poison(endpoints):
    """Makes the leader log an effect that increments ``made``, and then appends to a deque that no longer exists."""
    async with AsyncClient(endpoints, timeout_s=10) as client:
        mails, sent = client.object(Mails, "mails"), client.object(Counter, "sent")
        take = Op.call(mails, Mails.take, YEARS_S)
        # When the duplicate fails its condition, the leader's child also undoes the second call of the original.
        twice = [
            client.txn([Compare.missing("batch")], [Op.put("batch", "taken"), take, take]) for _ in range(2)
        ]
        assert list(map(bool, await asyncio.gather(*twice))) == [True, False]
        put = Op.call(mails, Mails.put, "d", 1)
        with suppress(UnknownOutcome):
            await client.txn([], [put, Op.put("last", "logged"), Op.call(sent, Counter.add, 2)])


def record_poisoned(cluster, client):
    cluster.start()
    client.put("first", "kept")
    client.object(Counter, "sent").add(5)
    for item, priority in (("a", 1), ("b", 1), ("c", 0)):
        client.object(Mails, "mails").put(item, priority)
    asyncio.run(poison(cluster.endpoints))

    def has_each_died_twice():
        """Restarts dead servers, because the last one may need a majority to learn of the effect."""
        for server in cluster:
            if not server.running:
                deaths[server.name] += "KeyError" in server.log()
                server.log_path.unlink()
                server.start()
        return min(deaths.values()) >= 2

    deaths = dict.fromkeys(cluster.names, 0)
    eventually(has_each_died_twice, "repeated KeyError on every server")
    cluster.kill()


def main(name):
    record = {"healthy": record_healthy, "poisoned": record_poisoned}[name]
    with closing(LocalCluster(3, objects=OBJECTS[name], options={"log-segment-bytes": 64 << 10})) as cluster:
        record(cluster, cluster.client(timeout_s=DEADLINE_S))
        members = cluster.directory / "initial-cluster"
        members.write_text(",".join(f"{server.name}={server.peer_url}" for server in cluster))
        with tarfile.open(FOLDER / f"{name}.tar.xz", "w:xz") as tar:
            for path in (members, *(server.data_dir for server in cluster)):
                tar.add(path, path.name, filter=anonymous)


if __name__ == "__main__":
    main(sys.argv[1])
