"""A cluster changes to another authority as docs/operate/security.md says, while its servers restart.

It has client certificates, users, signed tokens and a list of revoked certificates. Clients of every language write
all the time, and none may see an error. Those of etcd and gRPC read their files once, so they start when both
authorities are trusted.
"""

import asyncio
import itertools
import shutil
import subprocess
import sys
from functools import partial
from pathlib import Path

import grpc
import pytest

from paxos_rsm import AsyncClient, Client, Tls
from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.v1 import auth_pb2, auth_pb2_grpc, kv_pb2, kv_pb2_grpc
from tests.integration.clients import DEADLINE_S
from tests.integration.load import Load
from tests.interop.programs import command, node_modules
from tests.support.certificates import Authority

USER, PASSWORD = "ann", "hers"
USERS = [
    "user add root:r",
    f"user add {USER}:{PASSWORD}",
    "user add app --no-password",
    "role add writer",
    "role grant-permission writer readwrite / --prefix",
    f"user grant-role {USER} writer",
    "user grant-role app writer",
    "auth enable",
]
OURS, OTHERS = ("certificate", "password"), ("grpcio", "node", "etcdctl")
PAUSE_S = 0.01


def ours(name, endpoints, tls, **user):
    """Writes a key again and again, and sees each of its values in a watch."""

    async def work(load):
        async with (
            AsyncClient(endpoints, timeout_s=DEADLINE_S, tls=tls, **user) as kv,
            kv.watch(f"/{name}") as watch,
        ):
            for number in itertools.count():
                if load.stopping:
                    return
                await kv.put(f"/{name}", str(number))
                assert (await watch.next(DEADLINE_S)).value == str(number).encode()
                await load.note(name, number)

    return work


def grpcio(endpoints, tls):
    """Writes with grpcio and a token."""
    files = [Path(file).read_bytes() for file in (tls.ca_file, tls.key_file, tls.cert_file)]

    async def work(load):
        options = [("grpc.ssl_target_name_override", "localhost")]
        wait = {"wait_for_ready": True, "timeout": DEADLINE_S}
        async with grpc.aio.secure_channel(
            endpoints, grpc.ssl_channel_credentials(*files), options
        ) as channel:
            login = auth_pb2.AuthenticateRequest(name=USER, password=PASSWORD)
            token = (await auth_pb2_grpc.AuthStub(channel).Authenticate(login, **wait)).token
            put = kv_pb2_grpc.KVStub(channel).Put
            while not load.stopping:
                await put(kv_pb2.PutRequest(key=b"/grpcio"), metadata=[("token", token)], **wait)
                await load.note("grpcio", None)

    return work


def answering(name, *program, environment=None):
    """Runs a program that answers a line for each line on its standard input."""

    async def work(load):
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *program, stdin=pipe, stdout=pipe, stderr=asyncio.subprocess.STDOUT, env=environment
        )
        try:
            while not load.stopping:
                process.stdin.write(b"/%b\n" % name.encode())
                output = await process.stdout.readline()
                assert output == b"ok\n", output + await process.stdout.read()
                await load.note(name, None)
        finally:
            process.kill()
            await process.wait()

    return work


def etcdctl(*options):
    """Starts etcdctl for each put, and another one that sees them all in a watch."""

    async def work(load):
        start = partial(
            asyncio.create_subprocess_exec, command("etcdctl"), *options, stdout=asyncio.subprocess.PIPE
        )
        watch = await start("watch", "/etcdctl", "--rev", "1")
        try:
            for number in itertools.count():
                if load.stopping:
                    return
                put = await start("put", "/etcdctl", str(number))
                assert (await put.communicate())[0] == b"OK\n"
                assert [await watch.stdout.readline() for _ in range(3)] == [
                    b"PUT\n",
                    b"/etcdctl\n",
                    b"%d\n" % number,
                ]
                await load.note("etcdctl", number)
        finally:
            watch.kill()
            await watch.wait()

    return work


def replace(file, *sources):
    """Replaces a file in one step."""
    fresh = file.with_suffix(".new")
    fresh.write_bytes(b"".join(source.read_bytes() for source in sources))
    fresh.replace(file)


@pytest.fixture
def cluster(tmp_path):
    """Three servers, each with its own certificate. They know a list of revoked certificates."""
    lists, secret = tmp_path / "revoked.pem", tmp_path / "secret"
    secret.write_text("a secret of the servers " * 4)
    options = {
        "trusted-ca-file": tmp_path / "certs" / "ca.crt",
        "client-crl-file": lists,
        "peer-crl-file": lists,
        "auth-token": f"jwt,sign-method=HS512,priv-key={secret},ttl=10m",
        "bcrypt-cost": 4,
    }
    cluster = LocalCluster(3, tls=True, directory=tmp_path, options=options)
    old = Authority(cluster.certificates)
    shutil.copy(old.revoke(old.client("leaver")), lists)
    for server in cluster:
        for kind in ("crt", "key"):
            own = cluster.certificates / f"{server.name}.{kind}"
            shutil.copy(cluster.certificates / f"server.{kind}", own)
            server.flags = [
                str(own) if each == str(cluster.certificates / f"server.{kind}") else each
                for each in server.flags
            ]
    try:
        cluster.start(wait=False)
        yield cluster
    finally:
        cluster.close()


def test_no_client_sees_an_error(cluster, tmp_path, tell):
    certs, new_certs = cluster.certificates, tmp_path / "new-certs"
    old, ca = Authority(certs), certs / "ca.crt"
    app, leaver = old.client(), old.client("leaver")
    endpoints = [str(server.endpoint) for server in cluster]
    paxos_rsm = Path(sys.executable).with_name("paxos-rsm")
    files = "--cacert", ca, "--cert", app.cert_file, "--key", app.key_file
    for line in USERS:
        subprocess.run([paxos_rsm, "--endpoints", ",".join(endpoints), *files, *line.split()], check=True)

    def refuses(tls, why):
        with (
            pytest.raises(PaxosRsmError, match=why),
            Client(endpoints, tls=tls, timeout_s=DEADLINE_S) as client,
        ):
            client.get("/")

    refuses(leaver, "its certificate is revoked")
    by_password = {"user": USER, "password": PASSWORD}
    with Load(
        ours("certificate", endpoints, app), ours("password", endpoints, app, **by_password), pause_s=PAUSE_S
    ) as load:
        load.wait_for(1, *OURS)
        # 1. Create the new CA.
        make = [paxos_rsm, "cert", "server,127.0.0.1,localhost", "--user", "app", "--to", new_certs]
        subprocess.run(make, check=True, stdout=subprocess.DEVNULL)
        # 2. Trust both.
        replace(ca, old.file, new_certs / "ca.crt")
        new = Tls(shutil.copy(ca, tmp_path / "both.crt"), new_certs / "app.crt", new_certs / "app.key")
        for_etcdctl = ["--endpoints", ",".join(endpoints), "--user", f"{USER}:{PASSWORD}"]
        for_etcdctl += ["--cacert", new.ca_file, "--cert", new.cert_file, "--key", new.key_file]
        addresses = "ipv4:" + ",".join(f"127.0.0.1:{server.client_port}" for server in cluster)
        node = command("node"), "tests/interop/writer.js", new.ca_file, new.cert_file, new.key_file
        with Load(
            grpcio(addresses, new),
            answering(
                "node", *node, USER, PASSWORD, addresses, environment={"NODE_PATH": str(node_modules())}
            ),
            etcdctl(*for_etcdctl),
            pause_s=PAUSE_S,
        ) as others:

            def restart(server):
                server.restart()
                with Client(server.endpoint, tls=app, timeout_s=DEADLINE_S) as client:
                    client.get("/")
                load.wait_for(1, *OURS)
                others.wait_for(1, *OTHERS)

            others.wait_for(1, *OTHERS)
            # 3. Replace the certificates.
            for server in cluster:
                for kind in ("crt", "key"):
                    replace(certs / f"{server.name}.{kind}", new_certs / f"server.{kind}")
                restart(server)
            refuses(leaver, "its certificate is revoked")
            for kind in ("crt", "key"):
                replace(certs / f"app.{kind}", new_certs / f"app.{kind}")
            # 4. Forget the old authority.
            replace(ca, new_certs / "ca.crt")
            for server in cluster:
                restart(server)
    refuses(leaver, "does not trust the CA of our certificate")
    written = {
        name: len(loads.of(name)) for loads, names in ((load, OURS), (others, OTHERS)) for name in names
    }
    tell(f"writes without an error during {2 * len(cluster)} restarts: {written}")
