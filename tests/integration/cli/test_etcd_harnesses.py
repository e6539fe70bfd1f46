"""The command lines with which test harnesses and container images start a single etcd also start our server."""

import os
import subprocess
import sys
from urllib.request import ProxyHandler, build_opener

import pytest

from paxos_rsm import Client
from paxos_rsm.config import load_config
from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.waiting import eventually

CLIENTS = "--listen-client-urls {client} --advertise-client-urls {client}"
LINES = {
    "envtest": f"{CLIENTS} --data-dir={{data}} --listen-peer-urls=http://localhost:0 --unsafe-no-fsync=true",
    "Kubernetes' integration tests": "--data-dir {data} --listen-client-urls {socket} --advertise-client-urls "
    "{socket} --listen-peer-urls http://127.0.0.1:0 -log-level warn --quota-backend-bytes 8589934592",
    "any peer port throughout": f"{CLIENTS} --listen-peer-urls http://127.0.0.1:0 --initial-advertise-peer-urls "
    "http://127.0.0.1:0 --initial-cluster default=http://localhost:0 --log-package-levels *=NOTICE",
    "hack/lib/etcd.sh, pifpaf, Patroni": f"{CLIENTS} --data-dir {{data}} --listen-peer-urls {{peer}} "
    "--log-level=debug --enable-v2=true",
    "etcd's release notes": f"--name s1 --data-dir {{data}} {CLIENTS} --listen-peer-urls {{peer}} "
    "--initial-advertise-peer-urls {peer} --initial-cluster s1={peer} --initial-cluster-token tkn "
    "--initial-cluster-state new --log-level info --logger zap --log-outputs stderr",
    "Bitnami, Milvus": "ALLOW_NONE_AUTHENTICATION=yes ETCD_NAME= ETCD_INITIAL_CLUSTER= ETCD_ON_K8S=no "
    "ETCD_AUTO_TLS=false ETCD_DATA_DIR={data} ETCD_LISTEN_PEER_URLS={peer} ETCD_AUTO_COMPACTION_MODE=revision "
    "ETCD_AUTO_COMPACTION_RETENTION=1000 ETCD_SNAPSHOT_COUNT=50000 -advertise-client-urls=http://etcd:2379 "
    "-listen-client-urls={client}",
}


@pytest.mark.parametrize("harness", LINES)
def test_the_server_starts_and_serves_with_each_command_line(harness, tmp_path):
    """In LINES, words that start with a capital letter are environment variables."""
    log, data = tmp_path / "log", tmp_path / "data"
    data.mkdir()
    with PortHolder() as ports, log.open("w") as output:
        client, peer = (f"http://127.0.0.1:{port}" for port in ports.take(2))
        urls = {"client": client, "peer": peer, "socket": "unix://data/etcd.sock"}
        words = LINES[harness].format(data=data, **urls).split()
        variables = dict(word.split("=", 1) for word in words if word[0].isupper())
        command = [sys.executable, "-m", "paxos_rsm", "server", *(w for w in words if not w[0].isupper())]
        server = subprocess.Popen(command, cwd=tmp_path, env=os.environ | variables, stderr=output)
        try:
            if is_socket := "{socket}" in LINES[harness]:
                eventually(lambda: (data / "etcd.sock").exists() or server.poll() is not None, "the socket")
            else:
                ready = "ready to serve client requests"
                eventually(lambda: ready in log.read_text() or server.poll() is not None, ready)
            assert server.poll() is None, log.read_text()
            with Client(f"unix://{data}/etcd.sock" if is_socket else client, timeout_s=60) as kv:
                assert kv.put("k", "v").revision == 2
            if not is_socket:
                with build_opener(ProxyHandler({})).open(f"{client}/health") as answer:
                    assert b'"true"' in answer.read()
        finally:
            server.terminate()
            server.wait()
    assert server.returncode == 0


@pytest.mark.parametrize("more", [{}, {"initial_cluster": "default=http://0.0.0.0:2380"}])
def test_a_single_server_in_a_container_may_listen_on_all_addresses(more):
    clients = dict.fromkeys(("listen_client_urls", "advertise_client_urls"), "http://0.0.0.0:2379")
    config = load_config({**clients, "listen_peer_urls": "http://0.0.0.0:2380", **more}, {})
    assert config.members == {"default": "http://0.0.0.0:2380"}
