"""The state that all methods of a client use."""

from collections.abc import Callable

from paxos_rsm.client.core import ClientCore
from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.kv.namespace import ROOT, Namespace
from paxos_rsm.client.transport.session import SessionStream
from paxos_rsm.client.types import StrOrBytes
from paxos_rsm.util.arguments import checked_timeout


class ClientBase:
    timeout_s: float
    _core: ClientCore
    _session: SessionStream

    def _set_namespace(self, namespace: Namespace) -> None:
        self._namespace = namespace
        self._strip = namespace.length
        self._key: Callable[[StrOrBytes], bytes] = to_bytes if namespace is ROOT else namespace.key

    def _timeout(self, timeout_s: float | None) -> float:
        return self.timeout_s if timeout_s is None else checked_timeout(timeout_s)
