"""What a caller can and cannot do at the service port of a server with TLS."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from itertools import product

import httpx
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.rpc.error_details_pb2 import BadRequest

from paxos_rsm import Server
from paxos_rsm.errors import ConfigError
from paxos_rsm.grpcio import caller_of
from paxos_rsm.net.builtin import revocation_watch
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.server.etcd.gateway.gateway_calls import routes
from paxos_rsm.server.etcd.gateway.gateway_http import PREFIXES
from paxos_rsm.testing import PortHolder
from paxos_rsm.v1 import reflection_pb2
from tests.integration.services.doors import Doors
from tests.stage import until
from tests.support import feed  # noqa: F401 (a proto of this process that the server does not serve)
from tests.support.certificates import Authority
from tests.support.till import ADD, GET, Entry, Till

REFLECTION = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo"


class Naming(Till):
    metadata_keys = (":caller",)

    def Add(self, request, context):
        return Entry(note=caller_of(context), cents=super().Add(request, context).cents)

    def Get(self, request, context):
        return Entry(note=caller_of(context))


@pytest.fixture
def doors(tmp_path):
    with PortHolder() as holder:
        yield Doors(tmp_path, holder.take_row(3))


@pytest.fixture
async def server(doors):
    async with Server(doors.config, Naming()) as server:
        yield server


async def test_only_the_service_health_and_reflection_have_methods_there(doors, server):
    paths = server._services.ports.grpc.calls.methods.keys()
    served = {
        path for path in paths if path.startswith(("/till.Till/", "/grpc.health.", "/grpc.reflection."))
    }
    assert server._services.ports.servers[0].calls.methods.keys() == served
    assert {"/paxos_rsm.v1.Session/Stream", "/etcdserverpb.Cluster/MemberRemove"} <= paths - served
    async with doors.channel(doors.service, "ann") as channel:
        for path in paths - served:
            with pytest.raises(RpcError, match=r"UNIMPLEMENTED.*client port"):
                await channel.unary(path, b"")
        assert Entry.FromString(await channel.unary(GET, b"")).note == "ann"
        assert await channel.unary("/grpc.health.v1.Health/Check", b"\n\x08liveness") == b"\x08\x01"


@pytest.mark.parametrize("http2", [False, True])
async def test_only_the_methods_are_http_routes_there(doors, server, http2):
    async def served(address, name):
        """Returns the routes that are answered with neither 404 nor 405."""
        async with httpx.AsyncClient(
            verify=doors.tls(name), http2=http2, trust_env=False, timeout=None
        ) as client:
            found = {}
            for method, path in product(("GET", "POST"), paths):
                async with client.stream(method, f"https://{address}{path}", json={}) as response:
                    found[method, path] = response.status_code
        return {route: status for route, status in found.items() if status not in (404, 405)}

    paths = ["/metrics", "/v3/maintenance/status"]
    assert await served(doors.client, "root") == {("GET", paths[0]): 200, ("POST", paths[1]): 200}
    paths = [*server._services.ports.http._monitoring.pages(), *server._services.ports.grpc.calls.methods]
    paths += [f"{prefix}/{path}" for prefix in PREFIXES for path in routes()]
    assert {"/", "/metrics", "/v3/maintenance/status", "/paxos_rsm.v1.Admin/Status"} <= set(paths)
    streams = {(method, "/till.Till/Follow"): 501 for method in ("GET", "POST")}
    assert await served(doors.service, "ann") == {("POST", ADD): 200, ("POST", GET): 200, **streams}


@pytest.mark.parametrize("http2", [False, True])
async def test_an_http_caller_has_the_same_name_and_keys_as_in_grpc(doors, server, http2):
    async def post(address, name):
        async with httpx.AsyncClient(
            verify=doors.tls(name), http2=http2, trust_env=False, timeout=None
        ) as client:
            headers = {"Idempotency-Key": "k", "Caller": "eve"}
            return (await client.post(f"https://{address}{ADD}", json={"cents": 1}, headers=headers)).json()

    assert await doors.call(doors.service, "ann", metadata=[("idempotency-key", "k")]) == ("ann", 1)
    assert await post(doors.service, "ann") == {"note": "ann", "cents": 1}
    assert await post(doors.service, "bob") == {"note": "bob", "cents": 2}
    assert (await post(doors.client, "root"))["code"] == "unauthenticated"
    with pytest.raises((httpx.TransportError, OSError)):
        await post(doors.service, "root")


async def test_reflection_describes_only_the_served_protos(doors, server):
    async def ask(address, name, **request):
        async with doors.channel(address, name) as channel:
            stream = await channel.stream(REFLECTION)
            await stream.write(reflection_pb2.ServerReflectionRequest(**request).SerializeToString())
            response = reflection_pb2.ServerReflectionResponse.FromString(await stream.read())
        files = map(FileDescriptorProto.FromString, response.file_descriptor_response.file_descriptor_proto)
        return [each.name for each in (*files, *response.list_services_response.service)]

    services = await ask(doors.service, "ann", list_services="")
    assert {name.split(".")[-1] for name in services} == {"Till", "Health", "ServerReflection"}
    for name in services:
        assert await ask(doors.service, "ann", file_containing_symbol=name)
    assert await ask(doors.service, "ann", file_containing_symbol=BadRequest.DESCRIPTOR.full_name)
    for hidden in ({"file_containing_symbol": "paxos_rsm.v1.Admin"}, {"file_by_filename": "unit_feed.proto"}):
        assert await ask(doors.client, "root", **hidden)
        assert not await ask(doors.service, "ann", **hidden)


async def test_a_certificate_names_its_caller_only_there_and_opens_no_other_port(doors, server, caplog):
    key = [("idempotency-key", "k")]
    found = [await doors.call(doors.service, name, metadata=key) for name in ("ann", "bob", "ann")]
    assert found == [("ann", 1), ("bob", 2), ("ann", 1)]
    assert await doors.call(doors.client, "root", metadata=key) == "UNAUTHENTICATED"
    assert await doors.call(doors.peer, "root") == "UNIMPLEMENTED"
    for address, name in ((doors.client, "ann"), (doors.peer, "ann"), (doors.service, "root")):
        assert await doors.call(address, name) == "UNAVAILABLE"
    await until(lambda: "never trust the callers' CA" in caplog.text)


async def test_no_client_can_set_the_caller(doors, server):
    for address, name in ((doors.service, "ann"), (doors.client, "root")):
        assert await doors.call(address, name, metadata=[(":caller", "bob")]) == "INTERNAL"  # a reset
    assert server._machine.cents == 0


async def test_a_uri_wins_over_the_common_name(doors, server):
    files, authority = doors.callers.client("ann"), doors.callers.file
    old = x509.load_pem_x509_certificate(files.cert_file.read_bytes())
    times = old.not_valid_before_utc, old.not_valid_after_utc
    names = [x509.DNSName("ann.example"), x509.UniformResourceIdentifier("spiffe://shop.example/ann")]
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), 1, *times)
    key = serialization.load_pem_private_key(authority.with_suffix(".key").read_bytes(), None)
    new = builder.add_extension(x509.SubjectAlternativeName(names), False).sign(key, hashes.SHA256())
    files.cert_file.write_bytes(new.public_bytes(serialization.Encoding.PEM))
    assert await doors.call(doors.service, "ann") == ("spiffe://shop.example/ann", 1)


async def test_new_certificates_count_without_a_restart(doors, server, tmp_path):
    old, doors.callers = doors.callers, Authority(tmp_path / "new callers")
    old_admins, doors.admins = doors.admins, Authority(tmp_path / "new admins")
    assert await doors.call(doors.service, "ann") == "UNAVAILABLE"
    for own, new in ((old, doors.callers), (old_admins, doors.admins)):
        new.server()
        for name in ("ca.crt", "server.crt", "server.key"):
            (own.directory / name).write_bytes((new.directory / name).read_bytes())
    assert await doors.call(doors.service, "ann") == ("ann", 1)


async def test_both_ports_share_the_limits_the_memory_and_the_metrics(doors, server):
    service, client = server._services.ports.servers
    assert (service.limits, service.calls.budget) == (client.limits, client.calls.budget)
    await doors.call(doors.service, "ann")
    assert client.calls.methods[ADD].started == 1


@pytest.mark.parametrize("has_administrators", [True, False])
async def test_a_revoked_caller_loses_its_connections_and_gets_no_new_ones(
    doors, monkeypatch, caplog, has_administrators
):
    async def is_served(name, http2):
        async with httpx.AsyncClient(
            verify=doors.tls(name), http2=http2, trust_env=False, timeout=None
        ) as client:
            try:
                return (await client.post(url, json={})).status_code == 200
            except (httpx.TransportError, OSError):
                return False

    monkeypatch.setattr(revocation_watch, "CHECK_S", 0.01)
    config = replace(doors.config, client_crl_file=str(doors.callers.revoke()))
    if not has_administrators:
        config = replace(config, trusted_ca_file="")
    url, (host, port) = f"https://{doors.service}{ADD}", doors.service.split(":")
    async with Server(config, Till()), doors.channel(doors.service, "ann") as channel:
        await channel.unary(ADD, b"")
        waiting = asyncio.ensure_future(channel.unary(GET, b"\x08\x7f"))
        await channel.unary(ADD, b"")
        http = doors.tls("ann")
        http.set_alpn_protocols(["http/1.1"])
        reader, writer = await asyncio.open_connection(host, port, ssl=http)
        writer.write(f"POST {ADD} HTTP/1.1\r\nHost: {host}\r\n".encode())
        writer.write(b"Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{}")
        assert b" 200 " in await reader.readline()

        doors.callers.revoke(doors.callers.client("ann"))
        assert await doors.call(doors.service, "ann") == "UNAVAILABLE"
        with pytest.raises(RpcError, match="UNAVAILABLE"):
            await waiting
        with suppress(OSError):
            await reader.read()  # until the server closes the connection
        writer.close()
        for http2 in (False, True):
            assert await is_served("bob", http2)
            assert not await is_served("ann", http2)
        async with doors.channel(doors.client, "root") as administrator:
            await administrator.unary(ADD, b"")
    assert "revokes nothing" not in caplog.text


async def test_a_stop_ends_a_waiting_call_there(doors):
    config = replace(doors.config, service_trusted_ca_file="")
    async with Server(config, Till()) as server, doors.channel(doors.service, "ann") as channel:
        await channel.unary(ADD, b"")
        waiting = asyncio.ensure_future(channel.unary(GET, b"\x08\x01"))
        await channel.unary(ADD, b"")
        await server.stop()
        with pytest.raises(RpcError, match=r"UNAVAILABLE.*stopping"):
            await waiting


async def test_settings_that_would_not_protect_the_cluster_are_refused(doors, tmp_path):
    def bundle(name, *authorities):
        (tmp_path / name).write_bytes(b"".join(each.file.read_bytes() for each in authorities))
        return str(tmp_path / name)

    both = bundle("both.crt", doors.admins, doors.callers)
    renewed = Authority(tmp_path / "old", "ours"), Authority(tmp_path / "renewed", "ours")
    for words, changes in [
        ("separate CA", {"service_trusted_ca_file": both}),
        ("separate CA", {"trusted_ca_file": both}),
        ("separate CA", {"peer_trusted_ca_file": both}),
        ("separate CA", {"service_trusted_ca_file": str(doors.admins.intermediate(tmp_path / "inner").file)}),
        (
            "separate CA",
            {"trusted_ca_file": bundle("a", renewed[0]), "service_trusted_ca_file": bundle("b", renewed[1])},
        ),
        ("all with https", {"listen_service_urls": (f"https://{doors.service}", f"http://{doors.service}")}),
        ("only CAs", {"service_trusted_ca_file": str(doors.admins.client("root").cert_file)}),
        ("all with https", {"listen_service_urls": ()}),
        ("name each origin", {"service_cors": ("https://shop.example", "*")}),
        ("needs --listen-service-urls", {"service_cors": ("http://a",), "listen_service_urls": ()}),
        ("separate ports", {"listen_service_urls": doors.config.listen_client_urls}),
    ]:
        with pytest.raises(ConfigError, match=words):
            await Server(replace(doors.config, **changes), Till()).start()
    with pytest.raises(ConfigError, match="needs a ServiceMachine"):
        await Server(doors.config).start()
