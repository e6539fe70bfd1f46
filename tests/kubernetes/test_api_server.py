"""A real API server keeps its objects in three servers of ours."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import count, pairwise

import httpx
import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.conftest import MEASURED
from tests.etcd.backups import saved
from tests.etcd.etcdctl import etcdctl_at
from tests.etcd.real_etcd import HOW_TO_INSTALL, RealEtcd, etcd_path
from tests.integration.command_line import restore, running
from tests.integration.waiting import eventually
from tests.kubernetes.api_server import TIMEOUT_S, ApiServer, Watcher
from tests.kubernetes.programs import kubernetes_version
from tests.support.forms import short_or_long

pytestmark = [pytest.mark.integration, pytest.mark.timeout(1800)]

KILLS = short_or_long(5, 50)
WRITES_BETWEEN_KILLS = 100
OPTIONS = {"watch-progress-notify-interval": "5s"}
KINDS = "configmaps", "secrets"
WITHOUT_CACHE = "--watch-cache-sizes=secrets#0"
"""Lists and watches of secrets go to the store. Those of config maps use the API server's cache."""


class Writer:
    """Creates and changes objects, and deletes every other one. Repeats each request until it has had its effect."""

    def __init__(self, api, kind, name):
        self.kind, self._http, self._name = kind, api.http, name
        self.changes = []
        """The events that a watcher must see: type, name of the object, and its label."""
        self.acknowledged_at = []

    def write_until(self, is_over):
        for number in count():
            if is_over.is_set():
                return
            name = f"{self._name}-{number}"
            path = f"{self.kind}/{name}"
            new, changed = ({"metadata": {"name": name, "labels": {"step": step}}} for step in "12")
            self._write(("ADDED", name, "1"), "POST", self.kind, new, if_repeated=409)
            self._write(("MODIFIED", name, "2"), "PUT", path, changed)
            if number % 2:
                self._write(("DELETED", name, "2"), "DELETE", path, None, if_repeated=404)

    def _write(self, change, method, path, body, if_repeated=None):
        attempts = count()

        def is_done():
            is_first = next(attempts) == 0
            try:
                answer = self._http.request(method, path, json=body)
            except httpx.TransportError:
                return False
            if answer.is_server_error or answer.status_code == 429:
                return False
            assert answer.is_success or (answer.status_code == if_repeated and not is_first), answer.text
            return True

        eventually(is_done, f"{method} {path}", TIMEOUT_S)
        self.changes.append(change)
        self.acknowledged_at.append(time.monotonic())

    def changes_in(self, events):
        mine = [(change, its) for change, its in events if its["name"].startswith(f"{self._name}-")]
        return [(change, its["name"], its["labels"]["step"]) for change, its in mine]


@contextmanager
def writing(writers):
    """Runs the writers during the block. Gives a function that waits for more writes."""
    is_over = threading.Event()
    with ThreadPoolExecutor(len(writers)) as threads:
        runs = [threads.submit(each.write_until, is_over) for each in writers]

        def written():
            for run in runs:
                if run.done():
                    run.result()
            return sum(len(each.changes) for each in writers)

        def wait_for_writes():
            goal = written() + WRITES_BETWEEN_KILLS
            eventually(lambda: written() >= goal, "writes", TIMEOUT_S)

        try:
            yield wait_for_writes
        finally:
            is_over.set()
    written()


def check_objects(api, writers):
    """The lists have exactly what the writers have left, whether they are read at once or in pages."""
    for kind in KINDS:
        last = {
            name: (change, step)
            for each in writers
            if each.kind == kind
            for change, name, step in each.changes
        }
        left = {name: step for name, (change, step) in last.items() if change != "DELETED"}
        listed = api.list(kind)
        assert {name: its["labels"]["step"] for name, its in listed.items()} == left
        assert api.list(kind, limit=7) == listed


def test_watchers_see_every_change_once_while_leaders_are_killed(tmp_path, record_property):
    with ExitStack() as stack:
        api = stack.enter_context(closing(ApiServer(tmp_path, WITHOUT_CACHE)))
        cluster = stack.enter_context(LocalCluster(3, directory=tmp_path / "cluster", options=OPTIONS))
        api.start(cluster.endpoints)
        watchers = {kind: stack.enter_context(closing(Watcher(api, kind))) for kind in KINDS}
        writers = [Writer(api, kind, name) for kind in KINDS for name in "ab"]
        with writing(writers) as wait_for_writes:
            wait_for_writes()
            for _ in range(KILLS):
                leader = cluster[cluster.wait_for_leader(TIMEOUT_S, everyone=True)]
                leader.kill()
                wait_for_writes()
                leader.start()

        # Lists and watches show exactly the acknowledged changes.
        check_objects(api, writers)
        for writer in writers:
            watcher = watchers[writer.kind]
            eventually(
                lambda: len(writer.changes_in(watcher.events)) >= len(writer.changes),  # noqa: B023
                f"end of the changes of {writer.kind}",
            )
            assert writer.changes_in(watcher.events) == writer.changes
        for kind, watcher in watchers.items():
            assert (watcher.view(), watcher.errors) == (api.list(kind), [])

    times = sorted(at for each in writers for at in each.acknowledged_at)
    gap_s = max(later - earlier for earlier, later in pairwise(times))
    record_property(
        MEASURED,
        f"Kubernetes {kubernetes_version()}: {len(times)} writes, {KILLS} killed leaders, "
        f"at most {gap_s:.2f} s between two writes",
    )


def test_events_expire_and_the_api_server_compacts(tmp_path):
    flags = "--event-ttl=3s", "--etcd-compaction-interval=1s", WITHOUT_CACHE
    with closing(ApiServer(tmp_path, *flags)) as api, LocalCluster(1, options=OPTIONS) as cluster:
        api.start(cluster.endpoints)
        event = {"metadata": {"name": "pulled"}, "involvedObject": {"namespace": "default"}}
        version = api.http.post("events", json=event).raise_for_status().json()["metadata"]["resourceVersion"]
        eventually(lambda: api.http.get("events/pulled").status_code == 404, "expiry")
        past = {"resourceVersion": version, "resourceVersionMatch": "Exact"}
        # Gone: the version is compacted.
        eventually(lambda: api.http.get("secrets", params=past).status_code == 410, "compaction")


def test_the_api_server_compacts_a_store_that_old_versions_have_filled(tmp_path):
    options = OPTIONS | {"quota-backend-bytes": 4 << 20, "auto-compaction-retention": 0}
    with (
        closing(ApiServer(tmp_path, "--etcd-compaction-interval=5s")) as api,
        LocalCluster(3, options=options) as cluster,
    ):
        api.start(cluster.endpoints)
        api.http.post("configmaps", json={"metadata": {"name": "large"}}).raise_for_status()
        numbers = count()

        def overwrite():
            large = {"metadata": {"name": "large"}, "data": {"text": f"{next(numbers):500000}"}}
            return api.http.put("configmaps/large", json=large)

        eventually(lambda: "database space exceeded" in overwrite().text, "full store", TIMEOUT_S)
        eventually(lambda: overwrite().is_success, "write after a compaction", TIMEOUT_S)


def test_a_store_that_halves_its_history_does_not_disturb_the_compactor(tmp_path):
    """The store compacts by itself when it is full. The API server's own compactions must not fail because of that."""
    with (
        closing(ApiServer(tmp_path, "--etcd-compaction-interval=3s")) as api,
        LocalCluster(1, options=OPTIONS | {"quota-backend-bytes": 2 << 20}) as cluster,
    ):
        api.start(cluster.endpoints)
        api.http.post("configmaps", json={"metadata": {"name": "large"}}).raise_for_status()
        kv, announced, numbers = cluster.client(), set(), count()

        # Overwrites 500 kB until the API server has announced four compactions.
        while len(announced) < 4:
            large = {"metadata": {"name": "large"}, "data": {"text": f"{next(numbers):500000}"}}
            api.http.put("configmaps/large", json=large).raise_for_status()
            if found := kv.get("compact_rev_key"):
                announced.add(found.value)
        assert "compacted old history" in cluster["n1"].log()
        assert "compact failed" not in api._log.read_text()


@pytest.mark.skipif(etcd_path() is None, reason=f"etcd is not installed; {HOW_TO_INSTALL}")
def test_a_cluster_moves_from_an_external_etcd_while_it_is_used(tmp_path):
    """The steps of docs/operate/etcd.md."""
    with closing(ApiServer(tmp_path)) as api, RealEtcd() as etcd, closing(LocalCluster(3)) as cluster:
        api.start(etcd.endpoints)
        writers = [Writer(api, kind, "a") for kind in KINDS]
        with writing(writers) as wait_for_writes:
            wait_for_writes()
            backup = saved(etcdctl_at(*etcd.endpoints), tmp_path / "etcd.db")
            for server in cluster:
                restore(cluster, server, backup, "--bump-revision", "0")
            with running(
                "mirror", "--refuse-writes", ",".join(cluster.endpoints), endpoints=etcd.endpoints
            ) as mirror:
                cluster.start()
                eventually(lambda: "copying changes from revision" in mirror.lines(1), "mirror")
                wait_for_writes()
                assert mirror.end() == 0
            api.start(cluster.endpoints)
            etcd.stop()
            wait_for_writes()
        check_objects(api, writers)
