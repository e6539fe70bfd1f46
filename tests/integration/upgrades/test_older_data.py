"""This version starts on data of earlier releases: after a stop, after a crash, and from a backup."""

import grpc
import pytest

from tests.compatibility import RELEASES
from tests.compatibility.record import ADDED, unpack
from tests.compatibility.stores import LOCK, contents
from tests.integration.clients import client_at
from tests.integration.command_line import restore
from tests.integration.raw import Calls, RawSession
from tests.integration.upgrades.older_clusters import restored, started
from tests.integration.waiting import eventually, same_state


@pytest.fixture(params=RELEASES, ids=lambda folder: folder.name)
def data(request, tmp_path):
    """A copy of the data that the release has left."""
    with (request.param / "data.tar.xz").open("rb") as archive:
        unpack(archive, tmp_path)
    (tmp_path / "store.txt").write_text((request.param / "store.txt").read_text())
    return tmp_path


def check_store(client, data):
    """Checks the old content and writes something new."""
    assert list(contents(client)) == (data / "store.txt").read_text().splitlines()
    assert not client.lock(LOCK).try_acquire()
    client.put("new", "value")


def test_a_store_is_read_from_its_snapshot_and_its_log(new_cluster, data):
    cluster = started(new_cluster(1, directory=data / "store"))
    with client_at(*cluster.endpoints) as client:
        check_store(client, data)
        cluster["n1"].restart(kill=True)
        assert client.get("new").value == b"value"
        assert client.get("last").value


def test_three_servers_start_on_old_data_and_can_enable_access_control(new_cluster, data):
    """The users are in the log at first, and then in a snapshot beside the old keys."""
    cluster = started(new_cluster(3, directory=data / "three", options={"bcrypt-cost": 4}))
    with client_at(*cluster.endpoints) as client:
        check_store(client, data)
    eventually(lambda: same_state(cluster), "equal states")
    with Calls(cluster["n1"].endpoint) as calls:
        for line in (
            "UserAdd name: 'root' password: 'secret'",
            "UserGrantRole user: 'root' role: 'root'",
            "UserAdd name: 'ann' password: 'hers'",
            "RoleAdd name: 'reader'",
            "RoleGrantPermission name: 'reader' perm { permType: READ key: 'key/' range_end: 'key0' }",
            "UserGrantRole user: 'ann' role: 'reader'",
            "AuthEnable",
        ):
            calls.ask(f"Auth/{line}")
    check_rights(cluster)
    with Calls(cluster["n1"].endpoint) as calls:
        root = calls.ask("Auth/Authenticate name: 'root' password: 'secret'").token
        calls.ask("Admin/TakeSnapshot", token=root)
    for server in cluster:
        server.kill()
    cluster.start()
    check_rights(cluster)


def check_rights(cluster):
    """Checks at every server that ann may read the old keys below ``key/`` and nothing else."""
    for server in cluster:
        with Calls(server.endpoint) as calls:
            ann = calls.ask("Auth/Authenticate name: 'ann' password: 'hers'").token
            assert calls.ask("KV/Range key: 'key/2'", token=ann).count == 1
            for line, token, words in (
                ("KV/Range key: 'last'", ann, "permission denied"),
                ("KV/Range key: 'key/2'", "", "user name is empty"),
                ("KV/Put key: 'key/2'", ann, "permission denied"),
            ):
                with pytest.raises(grpc.RpcError) as refused:
                    calls.ask(line, token=token)
                assert words in refused.value.details()


def test_a_backup_is_restored(new_cluster, data):
    cluster = new_cluster(1)
    restore(cluster, cluster["n1"], data / "backup", "--bump-revision", "0")
    cluster.start()
    with client_at(*cluster.endpoints) as client:
        keys = client.range(prefix="")
        check_store(client, data)

    # By default, the revision jumps. The keys and the history are the same.
    with client_at(*restored(new_cluster(1), data / "backup").endpoints) as client:
        assert client.range(prefix="").revision > 10**15
        assert client.range(prefix="").kvs == client.range(prefix="", revision=keys.revision).kvs == keys.kvs


def test_a_command_that_was_executed_is_not_executed_again(new_cluster, data):
    """The old release has executed the commands ADDED in this session.

    Sending them again returns the stored results.
    """
    folder = data / "counter"
    cluster = started(new_cluster(1, directory=folder, machine="examples.counter:Counter"))
    with RawSession(cluster["n1"].endpoint) as session, client_at(*cluster.endpoints) as client:
        session.open(int((folder / "session").read_text()))
        session.submit(*ADDED)
        assert session.results(len(ADDED)) == [b"5", b"12", b"13"]
        assert client.query(b"") == b"13"
        assert client.submit(b"1") == b"14"
