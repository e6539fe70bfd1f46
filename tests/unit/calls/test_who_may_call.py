"""Four callers try everything that a server offers, and what they may do is the table in SECURITY.md.

The methods, routes and pages come from the tables of a running server, so a new one changes the result.
"""

import asyncio
import json
import ssl
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import aiohttp
import pytest
from google.protobuf import json_format, text_format
from google.protobuf.descriptor_pool import Default
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.server.app import Server
from paxos_rsm.server.etcd.gateway.gateway_calls import ROUTES
from paxos_rsm.store.machine.access import PERMISSION_DENIED, USER_EMPTY, USER_NOT_FOUND
from paxos_rsm.testing.local.ports import PortHolder
from paxos_rsm.v1 import health_pb2, reflection_pb2
from tests.stage import simulated, staged_cluster
from tests.support.certificates import Authority
from tests.support.lost_snapshots import without_snapshots

MANUAL = Path(__file__).parents[3] / "SECURITY.md"
REFUSALS = [each.message for each in (USER_EMPTY, USER_NOT_FOUND, PERMISSION_DENIED)]
RULES = {
    ("anonymous", "stranger", "ann", "root"): "anybody",
    ("ann", "root"): "any user",
    ("root",): "`root`, except as noted below",
}
LEADER = "leader { name: 'e' key: 'e/1' rev: 1 lease: 1 }"
REQUESTS = {
    **dict.fromkeys(("KV/Range", "KV/RangeStream", "KV/Put", "KV/DeleteRange"), "key: 'k'"),
    "KV/Txn": "success { request_put { key: 'k' } }",
    "Watch/Watch": "create_request { key: 'k' }",
    "Lease/LeaseGrant": "TTL: 600",
    **dict.fromkeys(("Lock/Lock", "Election/Campaign"), "name: 'l' lease: 1"),
    "Lock/Unlock": "key: 'l/1'",
    **dict.fromkeys(("Election/Leader", "Election/Observe"), "name: 'e'"),
    **dict.fromkeys(("Election/Proclaim", "Election/Resign"), LEADER),
    "Auth/Authenticate": "name: 'ann' password: 'secret'",
    **dict.fromkeys(("Auth/UserAdd", "Auth/UserGet", "Auth/UserDelete"), "name: 'root'"),
    "Auth/UserChangePassword": "name: 'bob' password: 'other'",
    "Auth/UserGrantRole": "user: 'root' role: 'root'",
    "Auth/UserRevokeRole": "name: 'root' role: 'root'",
    "Auth/RoleGet": "role: 'root'",
    "Session/Stream": "open {}",
    "ServerReflection/ServerReflectionInfo": "list_services: ''",
}
"""Requests that are valid enough to reach the check of the rights. All others are empty."""
SET_UP = (
    ("Auth/UserAdd", "name: 'root' password: 'secret'"),
    ("Auth/UserAdd", "name: 'ann' password: 'secret'"),
    ("Auth/UserAdd", "name: 'bob' password: 'secret'"),
    ("Auth/UserGrantRole", "user: 'root' role: 'root'"),
    ("Lease/LeaseGrant", "ID: 2 TTL: 600"),
    ("KV/Put", "key: 'e/2' lease: 2"),  # a leader to observe
    ("Auth/AuthEnable", ""),
)


def descriptor_of(name):
    service, _, method = name.partition("/")
    for file in (health_pb2.DESCRIPTOR, reflection_pb2.DESCRIPTOR):
        if service in file.services_by_name:
            return file.services_by_name[service].methods_by_name[method]
    return Default().FindMethodByName(f"paxos_rsm.v1.{service}.{method}")


def request_of(name, text=None):
    text = REQUESTS.get(name, "") if text is None else text
    return text_format.Parse(text, GetMessageClass(descriptor_of(name).input_type)())


class Caller:
    """Each way to call returns the first response or the error, as text."""

    def __init__(self, port, session, tls=None):
        self.channel = Channel(f"127.0.0.1:{port}", ChannelOptions(tls=tls))
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{port}"
        self.session = session
        self.options = {"ssl": tls or False, "headers": {}}

    async def ask(self, name, text):
        request = request_of(name, text).SerializeToString()
        data = await self.channel.unary(f"/paxos_rsm.v1.{name}", request)
        return GetMessageClass(descriptor_of(name).output_type).FromString(data)

    async def log_in(self, user):
        answer = await self.ask("Auth/Authenticate", f"name: '{user}' password: 'secret'")
        self.options["headers"] = {"authorization": answer.token}

    async def by_grpc(self, path, name):
        call = await self.channel.stream(path, metadata=tuple(self.options["headers"].items()))
        call.write_nowait(request_of(name).SerializeToString(), end=not descriptor_of(name).client_streaming)
        try:
            return repr(await call.read())
        except RpcError as error:
            return error.details
        finally:
            call.cancel()

    async def by_post(self, path, name):
        body = json_format.MessageToDict(request_of(name))
        async with self.session.post(self.url + path, json=body, **self.options) as response:
            return (await response.content.readany()).decode()

    async def by_websocket(self, path, name):
        async with self.session.ws_connect(self.url + path, **self.options) as socket:
            await socket.send_json(json_format.MessageToDict(request_of(name)))
            return json.dumps(await socket.receive_json())

    async def by_get(self, path, _name):
        async with self.session.get(self.url + path, **self.options) as response:
            return "" if response.ok else await response.text()


def entrances(server):
    """Yields each way to call, with the path and with the name in the table."""
    for path in server._services.ports.grpc.calls.methods:
        yield Caller.by_grpc, path, path.rpartition(".")[2]
    for path, name in ROUTES.items():
        yield Caller.by_post, f"/v3/{path}", name
        yield Caller.by_websocket, f"/v3/{path}", name
    for path in server._services.ports.http._monitoring.pages():
        yield Caller.by_get, path, "/" + path.split("/")[1]


def rows_of(allowed):
    """Yields a row for each rule."""
    for callers, rule in RULES.items():
        services = {}
        for name in sorted(name for name in allowed if allowed[name] == callers):
            service, _, method = name.partition("/")
            services.setdefault(service, []).append(method)
        pages = [f"`/{page}`" for page in services.pop("", ())]
        named = [f"`{service}`: {', '.join(methods)}" for service, methods in services.items()]
        yield f"| {rule} | {'. '.join([*named, ', '.join(pages)]).removesuffix('. ')} |"


@pytest.mark.slow
async def test_the_manual_says_who_may_call_what(tmp_path):
    authority = Authority(tmp_path / "certs")
    own, strange = authority.server(), authority.client("stranger")
    tls = ssl.create_default_context(cafile=authority.file)
    tls.load_cert_chain(strange.cert_file, strange.key_file)
    async with AsyncExitStack() as stack:
        plain, secure, peer = stack.enter_context(PortHolder()).take(3)
        config = ServerConfig(
            data_dir=str(tmp_path / "data"),
            listen_client_urls=(f"http://127.0.0.1:{plain}", f"https://127.0.0.1:{secure}"),
            listen_peer_urls=(f"http://127.0.0.1:{peer}",),
            cert_file=str(own.cert_file),
            key_file=str(own.key_file),
            trusted_ca_file=str(authority.file),
            tuning=Tuning(bcrypt_cost=4, log_segment_bytes=4 << 20, shutdown_grace_ms=100),
        )
        server = await stack.enter_async_context(Server(config))
        session = await stack.enter_async_context(aiohttp.ClientSession())
        for_http = ssl.create_default_context(cafile=authority.file)  # without HTTP/2
        for_http.load_cert_chain(strange.cert_file, strange.key_file)
        callers = {name: Caller(plain, session) for name in ("anonymous", "stranger", "ann", "root")}
        callers["stranger"] = Caller(secure, session, tls)
        callers["stranger"].options["ssl"] = for_http
        for caller in callers.values():
            stack.callback(caller.channel.abandon)

        async def guard(steps):
            for name, text in steps:
                await callers["anonymous"].ask(name, text)
            for user in ("ann", "root"):
                await callers[user].log_in(user)

        await guard(SET_UP)
        allowed, wrong = {}, []
        for way, path, name in entrances(server):
            answers = {who: await way(caller, path, name) for who, caller in callers.items()}
            served = tuple(who for who, text in answers.items() if not any(each in text for each in REFUSALS))
            if served not in RULES or allowed.setdefault(name, served) != served:
                wrong.append(f"{way.__name__} {path}: {answers}")
            if name == "Auth/AuthDisable":
                await guard(SET_UP[-1:])
    assert not wrong, "\n".join(wrong)
    table = "\n".join(rows_of(allowed))
    assert f"|---|---|\n{table}\n\n" in MANUAL.read_text(), f"the table is now:\n{table}"


@simulated
@pytest.mark.slow
async def test_a_server_that_waits_for_a_snapshot_only_reports_its_health():
    async with staged_cluster() as stages:
        for name, text in SET_UP:
            await stages[0].call(f"{name} {text}")
        async with without_snapshots(stages[2]) as waiting:
            caller, answers = Caller(1, None), {}
            caller.channel = waiting.channel

            async def ask(path):
                name = path.rpartition(".")[2]
                with suppress(TimeoutError):
                    answers[name] = await asyncio.wait_for(caller.by_grpc(path, name), 20)

            await asyncio.gather(*map(ask, waiting.server._services.ports.grpc.calls.methods))
            assert "no leader" in answers.pop("Session/Stream")  # it reports errors in messages
            served = {name for name, text in answers.items() if text.startswith(("b'", 'b"'))}
            assert served == {
                *("Admin/Status", "Admin/Overview", "Maintenance/Status"),
                *("Health/Check", "Health/Watch", "ServerReflection/ServerReflectionInfo"),
            }
            for method in ("Log", "Settings", "SetLogLevel", "TakeSnapshot", "Status digest: true"):
                code, details = await waiting.refused(f"Admin/{method}")
                assert (code, "snapshot" in details) == (StatusCode.UNAVAILABLE, True)
