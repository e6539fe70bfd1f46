"""Serves the methods of a ServiceMachine to plain gRPC clients, on the client port and the service port.

=============================  ======================================
Method                         Each call becomes
=============================  ======================================
a command                      a ``PortCommand``
a query, unary or streaming    a ``PortQuery``
with ``@not_replicated``       a thread of its ``MethodThreads``
with ``@private``              a refusal with UNIMPLEMENTED
any other stream               a refusal with UNIMPLEMENTED
=============================  ======================================

Commands and queries are answered by callbacks, which cost less than a task for each call.
"""

import asyncio
import logging
import time
from functools import partial
from typing import TYPE_CHECKING

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.hosting import MachinePort
from paxos_rsm.calls.methods import Methods
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import RpcMethod, ServerCall, ServerCalls
from paxos_rsm.net.tls.tls import common_name
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.messages import calls
from paxos_rsm.services.messages.schema import UserMethod, schema_of
from paxos_rsm.services.port.counts import MethodCounts
from paxos_rsm.services.port.port_command import PortCommand
from paxos_rsm.services.port.port_query import PortQuery, lane_of
from paxos_rsm.services.port.resources import PortResources
from paxos_rsm.services.tasks.runner import task_runners
from paxos_rsm.services.unreplicated.garbage import IdleCollector
from paxos_rsm.services.unreplicated.stopping import drain_methods
from paxos_rsm.services.unreplicated.thread_link import MemberAccess
from paxos_rsm.services.unreplicated.threads import MethodThreads

if TYPE_CHECKING:
    from paxos_rsm.services.port.http_port import ConnectApi

log = logging.getLogger(__name__)

BUSY = "not executed: too many commands wait at this server; retry later, or use another one"
DROPS_EXTENSIONS = (
    "unary calls lose the extensions %s, because the service's proto does not import their files. Import them there, "
    "or use ordinary fields"
)


class ServicePort(MachinePort):
    """Gives a server the methods of a user's service, and begins their calls by the table above."""

    def __init__(
        self,
        machine: ServiceMachine,
        queries: Queries,
        client: EmbeddedClient,
        tuning: Tuning,
        collector: IdleCollector,
    ) -> None:
        schema = schema_of(type(machine))
        self.service_names = schema.services.keys()
        self.file_names = schema.file_names
        self.method_paths = sorted(schema.offered | schema.unreplicated)
        self.of_callers: ServerCalls | None = None
        """The calls at the service port. Only there does a certificate name a caller."""
        self._schema = schema
        self._logged_keys = calls.logged_keys(machine.metadata_keys)
        self._request_bytes_max = tuning.request_bytes_max
        self._resources = PortResources(machine, queries, client, tuning.pending_bytes_max)
        member = MemberAccess(machine, queries, client)
        self._threads = {
            path: MethodThreads(method, member, collector) for path, method in schema.unreplicated.items()
        }
        self._task_runners = task_runners(machine, queries.replica, client)
        methods = schema.served | schema.unreplicated
        self._served = {path: self._rpc_method(method) for path, method in methods.items()}
        self._warn_of_mistakes(machine, tuning)
        machine.time_streams_by(time.monotonic)
        queries.counts = MethodCounts(self._served)
        queries.lane_of = lane_of

    def _warn_of_mistakes(self, machine: ServiceMachine, tuning: Tuning) -> None:
        # A member that was cut off resends abandoned attempts until its session expires.
        if machine.idempotency_ms < tuning.session_timeout_ms:
            log.warning("idempotency_ms is below --session-timeout-ms, so a keyed call can run twice")
        for path in self._schema.unserved_paths:
            log.warning("%s is not served: %s", path[1:], calls.NO_STREAMS)
        extensions = ", ".join(self._schema.dropped_extensions())
        if extensions:
            log.warning(DROPS_EXTENSIONS, extensions)

    def _rpc_method(self, method: UserMethod) -> RpcMethod:
        if method.path in self._schema.unreplicated:
            return RpcMethod(self._begin_thread, method.takes_stream, method.is_stream)
        if (
            method.path in self._schema.private_paths
        ):  # it has an entry, because calls through sessions count there
            return RpcMethod(_refuse_private, gives_stream=method.is_stream)
        if method.is_query:
            return RpcMethod(partial(self._begin_query, method.is_stream), gives_stream=method.is_stream)
        return RpcMethod(self._begin_command)

    # ---- for the server ------------------------------------------------------------------------------------

    def methods(self, built_in: Methods) -> Methods:
        """Returns the machine's methods. Raises ConfigError if one of its services is among the ``built_in`` ones."""
        built_in_services = {path.split("/")[1] for path in built_in}
        taken = self._schema.services.keys() & built_in_services
        if taken:
            raise ConfigError(f"every server has {min(taken)}; remove it from your class")
        refused = {path: RpcMethod(_refuse_stream, takes_stream=True) for path in self._schema.refused_paths}
        return refused | self._served

    def open_http(self) -> "ConnectApi":
        from paxos_rsm.services.port.http_port import ConnectApi

        return ConnectApi(self._schema, self._logged_keys, self._request_bytes_max)

    async def prepare_hand_over(self, grace_s: float) -> float:
        """In a rollout, the next leader may pause at once, because it knows nothing of this member's attempts."""
        if not self._task_runners or not self._resources.queries.replica.has_new_peers:
            return grace_s
        now = asyncio.get_running_loop().time
        end = now() + grace_s
        await asyncio.gather(*(each.finish(grace_s) for each in self._task_runners))
        return max(0.0, end - now())

    async def drain(self, grace_s: float) -> float:
        self._resources.client.stop_deferring()  # or methods that wait for a command would prolong a pause
        now = asyncio.get_running_loop().time
        end = now() + grace_s
        task_drains = [each.drain(grace_s) for each in self._task_runners]
        await asyncio.gather(drain_methods(self._threads.values(), grace_s), *task_drains)
        return max(0.0, end - now())

    # ---- beginning a call ----------------------------------------------------------------------------------

    def _begin_command(self, call: ServerCall) -> None:
        metadata = calls.logged_metadata(call.invocation_metadata(), self._logged_keys, self._caller_of(call))
        if self._resources.free_command_bytes <= 0:
            call.fail(StatusCode.RESOURCE_EXHAUSTED, BUSY)
            return
        command = calls.encode_call(call.path, call.request, metadata)
        PortCommand(self._resources, call, command, has_key=calls.has_key(metadata)).send()

    def _begin_query(self, is_stream: bool, call: ServerCall) -> None:
        metadata = calls.logged_metadata(call.invocation_metadata(), self._logged_keys, self._caller_of(call))
        query = calls.encode_call(call.path, call.request, metadata)
        PortQuery(self._resources, call, query, is_stream=is_stream).start()

    def _begin_thread(self, call: ServerCall) -> None:
        if self._resources.queries.replica.is_blocked:  # before the method has any effect outside the cluster
            call.fail(StatusCode.UNAVAILABLE, self._resources.queries.replica.refusal)
            return
        call.run(partial(self._threads[call.path].run, self._caller_of(call)))

    def _caller_of(self, call: ServerCall) -> str | None:
        """Returns the first URI in the caller's certificate, such as a SPIFFE ID, or else its common name."""
        if call.calls is not self.of_callers:
            return None
        certificate = call.certificate()
        if certificate is None:
            return None
        uris = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
        return uris[0] if uris else common_name(certificate)


def _refuse_private(call: ServerCall) -> None:
    call.fail(StatusCode.UNIMPLEMENTED, calls.PRIVATE)


def _refuse_stream(call: ServerCall) -> None:
    call.fail(StatusCode.UNIMPLEMENTED, calls.NO_STREAMS)
