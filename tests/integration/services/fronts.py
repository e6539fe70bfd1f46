"""Both kinds of front in this process, and their callers while the leader is killed."""

import runpy
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager

import grpc
from anyio.from_thread import start_blocking_portal

from paxos_rsm import AsyncClient, Client
from paxos_rsm.grpcio import add_service_to_server
from tests.integration.services.bank import CHANNEL_OPTIONS, EXAMPLE, BankStub, pb
from tests.integration.services.kills import ACCOUNT, LeaderKills
from tests.integration.waiting import TIMEOUT_S

IMPATIENT_S = 0.5
"""A timeout for a front's client that is shorter than an election, so that callers must retry with their keys."""
KINDS = "blocking", "aio"
Bank = runpy.run_path(str(EXAMPLE / "bank.py"))["Bank"]


def user_of(context):
    """Believes the metadata ``user``."""
    return dict(context.invocation_metadata()).get("user")


@contextmanager
def front(kind, service, cluster, *, caller=user_of, interceptors=(), threads=4, timeout_s=TIMEOUT_S):
    """Runs a front. Yields its address, and a channel to it."""

    def listen(client, server):
        add_service_to_server(service, client, server, caller=caller)
        return f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"

    @asynccontextmanager
    async def serve_async():
        async with AsyncClient(cluster.endpoints, timeout_s=timeout_s) as client:
            server = grpc.aio.server(interceptors=interceptors)
            address = listen(client, server)
            await server.start()
            try:
                yield address
            finally:
                await server.stop(None)

    with ExitStack() as stack:
        if kind == "aio":
            portal = stack.enter_context(start_blocking_portal())
            address = stack.enter_context(portal.wrap_async_context_manager(serve_async()))
        else:
            pool = stack.enter_context(ThreadPoolExecutor(threads))
            server = grpc.server(pool, interceptors=interceptors)
            address = listen(stack.enter_context(Client(cluster.endpoints, timeout_s=timeout_s)), server)
            server.start()
            stack.callback(lambda: server.stop(None).wait())
        yield address, stack.enter_context(grpc.insecure_channel(address, CHANNEL_OPTIONS))


class FrontKills(LeaderKills):
    """Adds callers that reach the bank through fronts. ``channels`` has a channel to each front, by its kind."""

    def __init__(self, cluster, channels, metadata):
        super().__init__(cluster)
        for kind, channel in channels.items():
            self._add_caller(kind, BankStub(channel), metadata)

    def _add_caller(self, kind, bank, metadata):
        def keyed(method, request):
            def attempt(_, key):
                try:
                    return method(request, TIMEOUT_S, [*metadata, ("idempotency-key", key)]).cents
                except grpc.RpcError as error:
                    if error.code() != grpc.StatusCode.UNAVAILABLE:
                        raise
                    return "UNAVAILABLE"

            return lambda: self.retried(attempt)

        self.clients[kind, "add"] = keyed(bank.Deposit, pb.DepositRequest(name=ACCOUNT, cents=1))
        self.clients[kind, "get"] = keyed(bank.GetAccount, pb.GetAccountRequest(name=ACCOUNT))
