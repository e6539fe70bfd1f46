"""A running client whose cluster is replaced by a restored one. unit/client/transport has the rules for following."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxos_rsm import Client, Compacted, EventsLost, InvalidArgument, LeaseLost, UnknownOutcome
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.objects import Events, Leased, Replicated, command, query
from paxos_rsm.v1 import maintenance_pb2
from tests.integration.command_line import ask, restore
from tests.integration.waiting import TIMEOUT_S, eventually, same_state


class Seats(Replicated):
    taken: dict[str, int]
    news: Events[str] = Events(keep=10)

    @command
    def take(self, name: str) -> Leased:
        leased = self.lease(600, self._free, name)
        self.taken[name] = leased.id
        self.news.send(name)
        return leased

    @command
    def _free(self, name: str) -> None:
        del self.taken[name]

    @query
    def names(self) -> list[str]:
        return sorted(self.taken)


def saved(cluster, file):
    """Saves a backup with our command. Returns the file."""
    result = ask(cluster, "snapshot", "save", str(file))
    assert result.returncode == 0, result.stderr
    return file


async def saved_as_by_etcdctl(server, file):
    """Saves a backup through etcd's API. Returns the file."""
    channel, blobs = Channel(server.endpoint), []
    call = await channel.stream("/etcdserverpb.Maintenance/Snapshot")
    call.write_nowait(b"", end=True)
    while (message := await call.read()) is not None:
        blobs.append(maintenance_pb2.SnapshotResponse.FromString(message).blob)
    await channel.close()
    file.write_bytes(b"".join(blobs))
    return file


def replace(cluster, backup, *more):
    """Restores a backup at the addresses of the cluster."""
    for server in cluster:
        server.kill()
        server.wipe()
        restore(cluster, server, backup, *more)
    cluster.start()


def write(cluster, key, times=1):
    """Puts a key with a new client."""
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        for _ in range(times):
            kv.put(key)


def test_after_a_restore_locks_are_lost_watches_end_and_commands_are_not_repeated(new_cluster, tmp_path):
    cluster = new_cluster(1, objects={"seats": Seats})
    cluster.start()
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv, ThreadPoolExecutor() as threads:
        seats, lock, lease = kv.object(Seats, "seats"), kv.lock("job", ttl_s=600), kv.lease(600).grant()
        token = lock.acquire()
        backup = saved(cluster, tmp_path / "backup.db")
        with seats.watch(Seats.news) as news, kv.watch("k") as watch:
            seat = seats.lease(Seats.take, "old").__enter__()
            assert news.next(TIMEOUT_S) == "old"
            next_news = threads.submit(news.next, TIMEOUT_S)

            # The cluster is replaced while a put is in flight.
            cluster["n1"].stop()
            put = threads.submit(kv.put, "in flight")
            eventually(lambda: kv._async._session._window.in_flight, "command in flight")
            replace(cluster, backup)

            # Everything from before the restore ends with an error.
            with pytest.raises(UnknownOutcome, match="restored"):
                put.result()
            with pytest.raises(Compacted, match="restored"):
                watch.next(TIMEOUT_S)
            with pytest.raises(EventsLost, match="restored"):
                next_news.result()
            assert all(each.lost.wait(TIMEOUT_S) for each in (lock, lease, seat))
            assert seats.call(Seats.take, "new").id > seat.id
        with pytest.raises(LeaseLost, match="restored"):
            seat.__exit__(None, None, None)
        assert seats.call(Seats.names) == ["new"], "the old holder has not ended the new lease"
        assert not kv.get("in flight")
        assert kv.get(lock.key), "the backup has the lock"
        assert lock.acquire() > token


@pytest.mark.parametrize("name", ["seats", "halls/a", ""])
def test_a_saved_position_of_a_lost_event_skips_no_new_one(new_cluster, tmp_path, name):
    def send(*names):
        with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
            seats = kv.object(Seats, name)
            with seats.watch(Seats.news) as news:
                for each in names:
                    seats.call(Seats.take, each)
                    assert news.next(TIMEOUT_S) == each
                return news.position

    def read(after, count):
        with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
            seats = kv.object(Seats, name)
            with seats.watch(Seats.news, after=after) as news:
                return [news.next(TIMEOUT_S) for _ in range(count)]

    cluster = (
        new_cluster(1, objects={"seats": Seats, "halls/": Seats}) if name else new_cluster(1, machine=Seats)
    )
    cluster.start()
    send("a", "b")
    backup = saved(cluster, tmp_path / "backup.db")
    position = send("lost")
    for _ in range(2):  # the second restore loses the events of the first
        replace(cluster, backup)
        with pytest.raises(EventsLost, match="restore"):  # even before any new event
            read(position, 1)
        last = send("x", "y", "z")
        cluster["n1"].terminate(TIMEOUT_S)
        cluster.start()
        with pytest.raises(EventsLost, match="restore") as lost:
            read(position, 1)
        assert read(lost.value.position, 3) == ["x", "y", "z"]
        assert read(0, 5) == ["a", "b", "x", "y", "z"]
        position = last - 2


@pytest.mark.parametrize("uses", ["calls", "view and lock"])
def test_a_wiped_cluster_with_the_same_id_is_refused_until_it_is_restored(
    new_cluster, caplog, tmp_path, uses
):
    cluster = new_cluster(1)
    cluster.start()
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("flags/old")
        if uses != "calls":
            view, lock, watch = kv.view("flags/"), kv.lock("job", ttl_s=600), kv.watch("quiet")
            lock.acquire()
            kv.put("flags/watched")
            eventually(lambda: "watched" in view, "the view's watch")

        # A restart.
        cluster["n1"].kill()
        cluster.start()
        assert kv.get("flags/old")
        assert "replaced" not in caplog.text, "a restart is no new cluster"
        backup = saved(cluster, tmp_path / "backup.db")

        # A restart with an empty data directory. The new store has a higher revision than the old one.
        cluster["n1"].kill()
        cluster["n1"].wipe()
        cluster.start()
        write(cluster, "new", 10)
        if uses != "calls":
            assert lock.lost.wait(TIMEOUT_S)
            with pytest.raises(Compacted):
                watch.next(TIMEOUT_S)
        for call in (lambda: kv.get("flags/old"), lambda: kv.put("k"), kv.lock("job").acquire):
            with pytest.raises(InvalidArgument, match="create a new client"):
                call()
        if uses != "calls":
            assert list(view) == ["old", "watched"]

        replace(cluster, backup)
        assert kv.get("flags/old")
        kv.put("flags/restored")
        if uses != "calls":
            eventually(lambda: list(view) == ["old", "restored", "watched"], "the restored keys")


def test_a_wiped_cluster_with_another_id_is_refused(new_cluster):
    cluster = new_cluster(1)
    cluster.start()
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("k")
        cluster["n1"].kill()
        cluster["n1"].wipe()
        cluster["n1"].flags += ["--initial-cluster-token", "other"]
        cluster.start()
        with pytest.raises(InvalidArgument, match="wiped"):
            kv.get("k")


def test_views_groups_and_barriers_continue_after_a_restore(new_cluster, tmp_path):
    cluster = new_cluster(1)
    cluster.start()
    with ThreadPoolExecutor() as threads, Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        view, barrier = kv.view("flags/"), kv.barrier("epoch", 2)
        view.put("old", "1")
        backup = saved(cluster, tmp_path / "backup.db")
        with kv.group("workers", "w1"):
            for _ in range(2):  # the second restored cluster has the id of the first
                for number in range(20):
                    view.put("undone", str(number))
                party = threads.submit(barrier.wait, TIMEOUT_S)
                eventually(lambda: kv.range(prefix="epoch/"), "party")
                replace(cluster, backup)
                assert not kv.get("flags/undone")
                view.put("new", "2")
                assert view == {"old": b"1", "new": b"2"}
                assert {barrier.wait(TIMEOUT_S), party.result()} == {0, 1}
                eventually(lambda: kv.range(prefix="workers/"), "member")


def test_clients_follow_one_restore_after_another(new_cluster, tmp_path):
    cluster = new_cluster(1)
    cluster.start()
    first = saved(cluster, tmp_path / "first.db")
    clients = [Client(cluster.endpoints, timeout_s=TIMEOUT_S) for _ in range(3)]
    with clients[0] as idle, clients[1] as busy, clients[2] as late:
        assert not idle.get("second")
        busy.put("second")
        replace(cluster, first)
        assert not busy.get("second")
        busy.put("second")
        replace(cluster, saved(cluster, tmp_path / "second.db"), "--bump-revision=9", "--mark-compacted")
        assert all(kv.get("second") for kv in clients), (
            "the first and the last have not seen the second cluster"
        )
        replace(cluster, first)
        assert not any(kv.get("second") for kv in clients), "an older backup"

        # A paused client notices a restore even if the new cluster has passed its revision.
        with late.watch("k") as watch:
            late.put("k")
            watch.next(TIMEOUT_S)
            late._background.pause(is_ahead := threading.Event())
            replace(cluster, first)  # has the same id
            write(cluster, "other", 3)
            is_ahead.set()
            with pytest.raises(Compacted, match="restored"):
                watch.next(TIMEOUT_S)


def test_a_member_that_joins_a_restored_cluster_accepts_clients_of_the_original(new_cluster, tmp_path):
    old, new = new_cluster(1), new_cluster(1)
    old.start()
    cluster_id = old["n1"].status().cluster_id
    restore(new, new["n1"], asyncio.run(saved_as_by_etcdctl(old["n1"], tmp_path / "etcd.db")))
    old.close()
    new.start()
    joiner = new.add()
    assert ask(new, "member", "add", joiner.name, "--peer-urls", joiner.peer_url).returncode == 0
    joiner.start()
    eventually(lambda: same_state(new), "state that all have")
    with Client(joiner.endpoint, timeout_s=TIMEOUT_S) as kv:
        kv._async._session.cluster.refusal(cluster_id)  # makes the client expect the old cluster's ID
        assert kv.put("k").revision


def test_a_client_follows_a_forced_new_cluster_and_logs_in_again(new_cluster):
    cluster = new_cluster(2)
    cluster.start()
    for line in ("user add root:secret", "user grant-role root root", "auth enable"):
        assert ask(cluster, *line.split()).returncode == 0
    with (
        Client(cluster.endpoints, timeout_s=TIMEOUT_S, user="root", password="secret") as kv,
        kv.watch("k") as watch,
    ):
        lock = kv.lock("job", ttl_s=600)
        lock.acquire()
        for server in cluster:
            server.kill()
        cluster["n1"].flags += ["--force-new-cluster", "--yes"]
        cluster["n1"].start()
        assert lock.lost.wait(TIMEOUT_S)
        with pytest.raises(Compacted):
            watch.next(TIMEOUT_S)
        assert kv.put("k").revision


def test_a_client_moves_to_a_restored_copy_only_when_its_own_cluster_is_gone(new_cluster, tmp_path):
    """``copy`` is restored from ``own`` and lacks the key "later".

    ``foreign`` is restored from an unrelated cluster.
    """
    own, copy, foreign = (new_cluster(1) for _ in range(3))
    own.start()
    restore(copy, copy["n1"], saved(own, tmp_path / "own.db"))
    foreign.start()
    replace(foreign, saved(foreign, tmp_path / "foreign.db"))
    write(own, "later")
    with Client(own.endpoints) as kv:
        cluster_id = kv.status()[0].cluster_id
    with (
        Client([*own.endpoints, *copy.endpoints], timeout_s=TIMEOUT_S) as kv,
        Client(copy.endpoints, timeout_s=TIMEOUT_S, cluster_id=cluster_id) as pinned,
        Client(foreign.endpoints, timeout_s=TIMEOUT_S) as misled,
    ):
        assert kv.get("later")

        # While its own cluster answers, the client does not use the copy.
        copy.start()
        session = kv._async._session
        kv._background.call(lambda: session._drop("a test"))  # the copy is next
        assert kv.get("later")

        # After that cluster dies, it does. A client with a pinned ID, and one at the foreign cluster, refuse.
        misled._async._session.cluster.refusal(cluster_id)
        own["n1"].kill()
        for refusing in (pinned, misled):
            with pytest.raises(InvalidArgument, match="cluster"):
                refusing.get("later")
        assert not kv.get("later")
