"""Runs a Desk, whose methods outside the log a test scripts, at a member in this process or in a tester."""

from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import grpc
import pytest
from anyio.from_thread import start_blocking_portal

from paxos_rsm import Server, ServerConfig
from paxos_rsm.testing import PortHolder, ServiceTester
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.desk import Desk, DeskStub, Slip

KEY = [("idempotency-key", "k")]


@contextmanager
def running_member(folder, **settings):
    with PortHolder() as holder, start_blocking_portal() as portal:
        address, peers, nobody = (f"127.0.0.1:{port}" for port in holder.take(3))
        urls = {"listen_client_urls": (f"http://{address}",), "listen_peer_urls": (f"http://{peers}",)}
        server = Server(ServerConfig("n1", data_dir=str(folder), **urls, **settings), machine := Desk())
        with (
            portal.wrap_async_context_manager(server),
            grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel,
        ):
            eventually(lambda: status_of(DeskStub(channel).Drop, Slip()) == "OK", "first command")
            stop = partial(portal.start_task_soon, server.stop)
            yield SimpleNamespace(
                address=address,
                nobody=nobody,
                channel=channel,
                stub=DeskStub(channel),
                machine=machine,
                stop=lambda grace_s=TIMEOUT_S: stop(grace_s),
            )


@pytest.fixture
def member(tmp_path):
    with running_member(tmp_path / "data") as each:
        yield each


@pytest.fixture
def tester():
    tester = ServiceTester(Desk)
    return SimpleNamespace(stub=DeskStub(tester.channel()), machine=tester.machine)


@pytest.fixture(params=["member", "tester"])
def desk(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def script(monkeypatch):
    """A decorator for the body of all marked methods. That also gets a stub on ``context.channel``."""
    return lambda body: monkeypatch.setattr(
        "tests.support.desk.script",
        lambda request, context: body(request, context, DeskStub(context.channel)),
    )


def error_of(function, *arguments, **options):
    with pytest.raises(grpc.RpcError) as raised:
        function(*arguments, **options)
    return raised.value


def status_of(function, *arguments, **options):
    try:
        function(*arguments, **options)
    except grpc.RpcError as error:
        return error.code().name
    return "OK"


def leave(stream):
    (getattr(stream, "cancel", None) or stream.close)()
