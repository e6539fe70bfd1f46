"""LocalCluster with fake servers, which accept the flags and answer Status."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from examples.inventory import Inventory
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.testing import CLIENTS, FaultUnavailable, LocalCluster, LocalClusterError
from paxos_rsm.v1.admin_pb2 import StatusResponse
from tests.integration.waiting import eventually

ROOT = Path(__file__).resolve().parents[4]
COMMAND = [sys.executable, str(Path(__file__).with_name("fake_server.py"))]


def gone(pid):
    """Whether no process has this id."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A running cluster of three fake servers for the whole module."""
    with LocalCluster(3, directory=tmp_path_factory.mktemp("shared"), command=COMMAND) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    """A cluster in which all servers run."""
    for server in shared:
        if not server.running:
            server.start()
    shared.wait_for_leader(everyone=True)
    return shared


@pytest.fixture
def single(tmp_path):
    """A cluster of one server, which has not been started."""
    with contextlib.closing(LocalCluster(1, directory=tmp_path / "data", command=COMMAND)) as cluster:
        yield cluster


def test_servers_get_the_flags_of_one_cluster_and_end_with_the_with_block(monkeypatch):
    monkeypatch.setenv("PAXOS_RSM_DATA_DIR", "elsewhere")  # must not configure the servers
    monkeypatch.setenv("GREETING", "hello")
    with LocalCluster(2, command=COMMAND) as cluster:
        assert cluster.names == ["n1", "n2"]
        assert len(set(cluster.endpoints)) == 2
        server = cluster["n2"]
        flags, greeting = server.log().splitlines()[:2]
        peers = ",".join(f"{each.name}=http://127.0.0.1:{each.peer_port}" for each in cluster)
        assert f"--initial-cluster {peers}" in flags
        assert f"--listen-client-urls http://{server.endpoint}" in flags
        assert greeting == "greeting hello"
        assert "PAXOS_RSM_DATA_DIR" not in server.environment
        assert server.data_dir == cluster.directory / "n2"
        assert server.data_dir.is_dir()

        # Pause n2, and terminate all servers.
        server.stop()
        assert cluster.terminate() == {"n1": 0, "n2": 0}, "a paused server also ends in order"
        # It need not be the last line, because gRPC may log something while the process ends.
        assert all("ended in order" in log for log in cluster.logs().values())
        server.start()
        pid = server.pid
    assert not any(each.running for each in cluster)
    assert gone(pid)
    assert not cluster.directory.exists()


def test_arguments_become_flags_of_the_servers(tmp_path):
    options = {"log-level": "debug", "tick-ms": 5}
    created = LocalCluster(2, directory=tmp_path, base_port=2379, machine="m:C", options=options)
    with contextlib.closing(created) as cluster:
        cluster.add()
        assert cluster.endpoints == ["127.0.0.1:2379", "127.0.0.1:2381", "127.0.0.1:2383"]
        assert [server.peer_port for server in cluster] == [2380, 2382, 2384]
        expected_flags = ["--machine", "m:C", "--log-level", "debug", "--tick-ms", "5"]
        assert all(server.command_line()[-6:] == expected_flags for server in cluster)

    # A class is passed by its import path.
    objects = {"shop": Inventory, "total": "m:C"}
    with contextlib.closing(LocalCluster(1, directory=tmp_path, objects=objects)) as cluster:
        expected_flags = ["--object", "shop=examples.inventory:Inventory,total=m:C"]
        assert cluster["n1"].command_line()[-2:] == expected_flags
        assert str(ROOT) in cluster["n1"].environment["PYTHONPATH"].split(os.pathsep)

    # Servers cannot import an instance or a local class.
    for wrong in (Inventory(), type("Local", (), {})):
        with pytest.raises(LocalClusterError, match=r"cannot import .*; give a class at the top level"):
            LocalCluster(1, directory=tmp_path, machine=wrong)


def test_servers_that_run_user_code_get_different_hash_seeds(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONHASHSEED", "0")

    def seeds(**options):
        with contextlib.closing(LocalCluster(3, directory=tmp_path, **options)) as cluster:
            return [server.environment.get("PYTHONHASHSEED") for server in cluster]

    assert seeds() == [None] * 3
    assert len(set(seeds(machine="m:C"))) == len(set(seeds(options={"object": "shop=m:C"}))) == 3
    assert seeds(machine="m:C", environment={"PYTHONHASHSEED": "7"}) == ["7"] * 3


def test_tls_sets_https_urls_and_certificate_flags(tmp_path):
    with contextlib.closing(LocalCluster(2, directory=tmp_path, base_port=2379, tls=True)) as cluster:
        assert cluster.endpoints == ["https://127.0.0.1:2379", "https://127.0.0.1:2381"]
        (flags,) = {" ".join(server.command_line()[-10:]) for server in cluster}
        certs = tmp_path / "certs"
        assert flags == (
            f"--cert-file {certs}/server.crt --key-file {certs}/server.key --peer-cert-file {certs}/server.crt "
            f"--peer-key-file {certs}/server.key --peer-trusted-ca-file {certs}/ca.crt"
        )
        line = " ".join(cluster["n1"].command_line())
        assert "http://" not in line
        assert "--initial-cluster n1=https://127.0.0.1:2380,n2=https://127.0.0.1:2382" in line


def test_features_that_were_not_enabled_and_an_empty_cluster_are_refused(single):
    with pytest.raises(LocalClusterError, match="proxied=True"):
        _ = single.links
    with pytest.raises(LocalClusterError, match="shim=True"):
        _ = single["n1"].faults
    with pytest.raises(LocalClusterError, match="disk_bytes"):
        single["n1"].free_disk()
    with pytest.raises(LocalClusterError, match="needs one"):
        LocalCluster(0)


def test_servers_are_killed_wiped_and_started_again(cluster):
    assert cluster.leader() == "n1"
    server = cluster["n3"]
    first = server.pid
    assert server.describe_end() == "has not ended"
    with pytest.raises(LocalClusterError, match="running already"):
        server.start()
    with pytest.raises(LocalClusterError, match="is running: stop it"):
        server.wipe()

    # Kill and wipe n3.
    server.kill()
    assert (server.running, server.returncode) == (False, -signal.SIGKILL)
    assert server.describe_end() == "was killed by SIGKILL"
    with pytest.raises(LocalClusterError, match="does not answer"):
        server.status()
    with pytest.raises(LocalClusterError, match="not running"):
        server.cont()
    server.wipe()
    assert not server.data_dir.exists()
    assert cluster["n1"].data_dir.exists()
    assert cluster.leader() == "n1"

    # With a second server down, there is no leader until both restart.
    cluster["n2"].kill()
    assert cluster.leader() is None, "one server is no majority"
    server.restart()
    cluster["n2"].restart()
    cluster.wait_for_leader(everyone=True)
    assert server.pid != first
    server.restart(kill=True)
    assert "ended in order" not in server.log()


def test_restarting_a_dead_server_closes_the_pipe_of_its_old_process(single):
    server = single["n1"]
    server.start()
    ended = server._process
    os.kill(server.pid, signal.SIGKILL)
    server.wait()
    server.start()
    assert ended.stdin.closed


def test_a_paused_server_answers_again_after_cont(cluster):
    server = cluster["n1"]
    server.stop()
    # The signal may take some time on a busy machine.
    eventually(lambda: "n1" not in cluster.statuses(), "silence")
    with pytest.raises(LocalClusterError, match="does not answer"):
        server.status(timeout_s=0.3)
    server.cont()
    eventually(lambda: "n1" in cluster.statuses(), "status")
    assert server.status(digest=True).digest == b"\x00\xff"


def test_ignoring_sigterm_and_exiting_at_the_start_are_reported(single):
    single["n1"].environment["FAKE_DEAF"] = "1"  # the fake server ignores SIGTERM
    single.start()
    with pytest.raises(LocalClusterError, match=r"did not end within 0\.2 s"):
        single["n1"].terminate(0.2)
    assert not single["n1"].running
    single["n1"].environment["FAKE_EXIT"] = "3"
    with pytest.raises(LocalClusterError, match=r"n1 ended with exit code 3(?s:.)*cannot start: told so"):
        single.start()
    assert single["n1"].wait() == 3


def test_a_timeout_reports_the_state_of_each_server(tmp_path):
    cluster = LocalCluster(2, directory=tmp_path, command=COMMAND, environment={"FAKE_LEADER": ""})
    try:
        cluster.start(wait=False)
        eventually(lambda: len(cluster.statuses()) == 2, "statuses")
        cluster["n2"].kill()
        with pytest.raises(LocalClusterError, match=r"n1 is follower, ballot 7.*n2 was killed by SIGKILL"):
            cluster.wait_for_leader(0.2)
    finally:
        cluster.close()


def test_a_port_in_use_is_reported_before_the_start(tmp_path):
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        cluster = LocalCluster(1, directory=tmp_path, base_port=port, command=COMMAND)
        with pytest.raises(LocalClusterError, match=f"port {port} of 127.0.0.1 is in use"):
            cluster.start()
        cluster.close()


def test_proxied_servers_dial_each_peer_through_a_separate_link(tmp_path):
    with contextlib.closing(LocalCluster(3, directory=tmp_path, proxied=True)) as cluster:
        flags = cluster["n2"].command_line()
        dialed = flags[flags.index("--peer-dial-urls") + 1]
        assert dialed == ",".join(
            f"{name}=http://127.0.0.1:{cluster.links.port('n2', name)}" for name in ("n1", "n3")
        )
        assert cluster["n2"].endpoint == cluster["n2"].direct_endpoint
        assert "--advertise-client-urls" not in flags
        pid = cluster.links.proxy_pid
        with pytest.raises(LocalClusterError, match="proxied"):
            cluster.add()
    assert gone(pid)
    single = LocalCluster(1, directory=tmp_path / "single", command=COMMAND, proxied=True)
    assert "--peer-dial-urls" not in single["n1"].command_line()
    single.close()


def test_with_proxied_clients_a_server_advertises_the_port_of_its_link(tmp_path):
    with LocalCluster(1, directory=tmp_path, command=COMMAND, proxied_clients=True) as cluster:
        port = cluster.links.port(CLIENTS, "n1")
        assert cluster.endpoints[0] == f"127.0.0.1:{port}"
        assert cluster["n1"].direct_endpoint == f"127.0.0.1:{cluster['n1'].client_port}"
        assert cluster["n1"].command_line()[-2:] == ["--advertise-client-urls", f"http://127.0.0.1:{port}"]
        cluster.links.cut(CLIENTS, "n1")
        assert cluster["n1"].status().name == "n1"  # without the links


def test_shim_is_loaded_into_every_server(tmp_path):
    try:
        cluster = LocalCluster(1, directory=tmp_path, command=COMMAND, shim=True)
    except FaultUnavailable as error:
        pytest.skip(str(error))
    with cluster:
        server = cluster["n1"]
        server.faults.check_loaded(server.pid)
        server.restart()
        cluster.wait_for_leader()
        server.faults.check_loaded(server.pid)


def test_only_the_named_servers_get_a_small_disk_that_can_be_filled(tmp_path):
    cluster = LocalCluster(2, directory=tmp_path, command=COMMAND, disk_bytes={"n1": 4 << 20})
    try:
        cluster.start()
    except FaultUnavailable as error:
        pytest.skip(str(error))
    finally:
        if not cluster.running:
            cluster.close()
    with cluster:
        small = cluster["n1"]
        assert small.data_dir.parent.is_mount()
        small.fill_disk()
        with pytest.raises(OSError, match="No space"):
            (small.data_dir / "file").write_bytes(bytes(4096))
        small.free_disk()
        (small.data_dir / "file").write_bytes(bytes(4096))
        small.restart()
        assert (small.data_dir / "file").exists()
        with pytest.raises(LocalClusterError, match="no separate disk"):
            cluster["n2"].fill_disk()
    assert not small.data_dir.parent.is_mount()


@pytest.mark.parametrize("is_killed", [False, True])
def test_servers_end_with_their_owner(tmp_path, is_killed):
    """SIGKILL allows no cleanup. Then the servers end because their standard input is closed."""
    script = (
        "import sys\n"
        "from pathlib import Path\n"
        "from paxos_rsm.testing import LocalCluster\n"
        f"cluster = LocalCluster(1, directory=Path({str(tmp_path)!r}), command={COMMAND!r})\n"
        "cluster.start()\n"
        "print(cluster['n1'].pid, flush=True)\n"
        "sys.stdin.read()\n"
    )
    command = [sys.executable, "-c", script]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as owner:
        pid = int(owner.stdout.readline())
        if is_killed:
            owner.kill()
    assert eventually(lambda: gone(pid), "end") if is_killed else gone(pid)


def test_an_added_server_joins_the_cluster_and_its_name_is_not_reused(cluster):
    new = cluster.add()
    assert (new.name, new.running, len(cluster)) == ("n4", False, 4)
    new.start()
    eventually(new.log, "log")
    flags = new.log().splitlines()[0]
    peers = ",".join(f"{server.name}={server.peer_url}" for server in cluster)
    assert f"--initial-cluster {peers}" in flags
    assert "--initial-cluster-state existing" in flags
    pid = new.pid
    assert pid is not None
    cluster.remove("n4")
    eventually(lambda: gone(pid), "end")
    assert cluster.names == ["n1", "n2", "n3"]
    assert cluster.add().name == "n5"
    cluster.remove("n5")
    with pytest.raises(LocalClusterError, match="a server n1 already"):
        cluster.add("n1")


def test_clients_end_with_the_cluster(tmp_path):
    cluster = LocalCluster(2, directory=tmp_path)
    client = cluster.client(timeout_s=0.2)
    assert client.endpoints == tuple(cluster.endpoints)
    assert client.timeout_s == 0.2
    cluster.close()
    with pytest.raises(PaxosRsmError):
        client.get("greeting")
    cluster.close()


def test_a_leader_needs_links_to_a_majority_even_before_the_servers_notice_a_cut(tmp_path, monkeypatch):
    with closing(LocalCluster(3, directory=tmp_path, proxied=True)) as cluster:
        stale = {
            name: StatusResponse(role="leader" if name == "n1" else "follower", leader="n1")
            for name in cluster.names
        }
        monkeypatch.setattr(cluster, "statuses", lambda: stale)
        links = cluster.links
        for cut in (links.isolate, links.mute, links.deafen, lambda name: links.isolate(name, mode="reset")):
            for victim, leader in (("n1", None), ("n2", "n1")):
                cut(victim)
                assert cluster.leader() == leader
                links.heal_all()


def test_waiting_for_everyone_fails_if_a_server_has_ended_by_itself(cluster):
    server = next(each for each in cluster if each.name != cluster.leader())
    os.kill(server.pid, signal.SIGKILL)
    eventually(lambda: not server.running, "end of the server")
    with pytest.raises(LocalClusterError, match=server.name):
        cluster.wait_for_leader(everyone=True)
    server.wait()
    assert cluster.wait_for_leader(everyone=True)
