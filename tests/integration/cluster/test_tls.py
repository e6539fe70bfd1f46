"""Servers change from http:// to https:// as docs/operate/security.md says, and to another authority, under load."""

import asyncio
import itertools
import shutil

import pytest

from paxos_rsm import AsyncClient, Client, Tls
from paxos_rsm.errors import PaxosRsmError
from tests.integration.clients import DEADLINE_S, at_each_server, check_written, key_of, value_of, writer
from tests.integration.load import Load
from tests.integration.waiting import eventually
from tests.support.certificates import Authority

pytestmark = pytest.mark.upgrade

HOST = "127.0.0.1"


def set_flags(server, **flags):
    """Changes flags for the next start."""
    for name, value in flags.items():
        flag = "--" + name.replace("_", "-")
        if flag in server.flags:
            server.flags[server.flags.index(flag) + 1] = value
        else:
            server.flags += [flag, value]


def give_certificates(server, files, authority):
    """Sets the certificate of both ports, and the CA for peers, for the next start."""
    own = {"cert_file": str(files.cert_file), "key_file": str(files.key_file)}
    set_flags(server, **own, **{f"peer_{name}": file for name, file in own.items()})
    set_flags(server, peer_trusted_ca_file=str(authority))


def serve(server, *schemes):
    """From its next start on the server's two ports accept these schemes."""
    set_flags(
        server,
        listen_client_urls=",".join(f"{scheme}://{HOST}:{server.client_port}" for scheme in schemes),
        listen_peer_urls=",".join(f"{scheme}://{HOST}:{server.peer_port}" for scheme in schemes),
    )


def is_connected_with_tls(cluster):
    """Whether the log of each server says that it is connected to all others by https://."""
    return all(
        f"connected to member '{other.name}' at https://" in server.log()
        for server in cluster
        for other in cluster
        if other is not server
    )


def visitor(name, endpoints, tls):
    """Writes like ``writer``, but connects anew for each key."""

    async def work(load):
        for number in itertools.count():
            if load.stopping:
                return
            async with AsyncClient(endpoints, timeout_s=DEADLINE_S, tls=tls) as client:
                await client.put(key_of(name, number), value_of(name, number))
            await load.note(name, number)

    return work


def test_a_running_cluster_changes_to_tls_and_to_another_authority(new_cluster, tmp_path):
    old, new = Authority(tmp_path / "old"), Authority(tmp_path / "new")
    tls, files = Tls(ca_file=old.file), old.server()
    cluster = new_cluster(3)
    cluster.start()
    # 1. Each server gets a certificate and accepts both.
    plain = {name: writer(name, at) for name, at in at_each_server(cluster).items()}
    with Load(*plain.values()) as load:
        for server in cluster:
            give_certificates(server, files, old.file)
            serve(server, "http", "https")
            server.restart()
            load.wait_for(1, *plain)
        # 2. The members get new URLs, and the clients, too.
        with Client(cluster.endpoints, timeout_s=DEADLINE_S) as client:
            for server in cluster:
                client.member_update(server.name, f"https://{HOST}:{server.peer_port}")
        eventually(lambda: is_connected_with_tls(cluster), "connections with TLS between all members")
        load.wait_for(1, *plain)
    # 3. Each server accepts only TLS.
    initial = ",".join(f"{server.name}=https://{HOST}:{server.peer_port}" for server in cluster)
    endpoints = [f"https://{server.endpoint}" for server in cluster]
    secure = {f"secure {at}": writer(f"secure {at}", [at], tls=tls) for at in endpoints}
    secure["visitor"] = visitor("visitor", endpoints, tls)
    with Load(*secure.values()) as secure_load:
        secure_load.wait_for(1, *secure)
        for server in cluster:
            serve(server, "https")
            set_flags(server, initial_cluster=initial)
            server.restart()
            secure_load.wait_for(1, *secure)
        # 4. Everybody trusts both authorities, then servers get new certificates, then the old authority goes. Nothing
        # is restarted, and no client sees an error.
        (tmp_path / "both").write_bytes(old.file.read_bytes() + new.file.read_bytes())
        (tmp_path / "both").replace(old.file)
        secure_load.wait_for(2, *secure)
        made = new.server()
        shutil.copy(made.cert_file, files.cert_file)
        secure_load.wait_for(2, *secure)  # the key does not belong to this certificate
        shutil.copy(made.key_file, files.key_file)
        eventually(
            lambda: all("new certificates are in use" in log for log in cluster.logs().values()), "new files"
        )
        shutil.copy(new.file, old.file)
        secure_load.wait_for(2, *secure)
        # 5. A new member joins.
        joining = cluster.add()
        give_certificates(joining, made, new.file)
        serve(joining, "https")
        set_flags(joining, initial_cluster=f"{initial},{joining.name}=https://{HOST}:{joining.peer_port}")
        with Client(endpoints, timeout_s=DEADLINE_S, tls=tls) as client:
            client.member_add(f"https://{HOST}:{joining.peer_port}")
            joining.start()
            eventually(
                lambda: not any(each.learner for each in client.members()), "the new member as a voter"
            )
    written = {name: load.of(name) for name in plain} | {name: secure_load.of(name) for name in secure}
    for server in cluster:
        asyncio.run(check_written(f"https://{server.endpoint}", written, tls))
    with pytest.raises(PaxosRsmError, match="https://"), Client(cluster.endpoints[0], timeout_s=5) as client:
        client.get("n1")
