"""Calls etcd's services on a real etcd or on our servers, and returns answers that can be compared.

Only fields that must differ are removed from an answer (:data:`DIFFERENT_HEADERS`).
"""

from typing import Any, NamedTuple

import grpc
from google.protobuf import text_format

from paxos_rsm.net.services import message_types
from tests.integration.raw import METHODS, Calls, path_of, request_of

TIMEOUT_S = 60.0

# Ids of the cluster and the server, and the ballot. They do not depend on the content of the store.
DIFFERENT_HEADERS = ("cluster_id", "member_id", "raft_term")

METHOD_OF = {
    method.input_type.full_name: name for name, method in METHODS.items() if name != "KV/RangeStream"
}
"""By type of request."""


class Answer(NamedTuple):
    """The outcome of a call: a message, or a status with its message."""

    message: Any = None
    code: str = "OK"
    words: str = ""

    def __str__(self) -> str:
        if self.message is None:
            return f"{self.code}: {self.words}"
        return text_format.MessageToString(self.message, as_one_line=True) or "(an empty message)"


class Store(Calls):
    """Calls at one endpoint, under etcd's names."""

    revision = 0
    """The revision in the last header."""

    def call(self, request: Any) -> Answer:
        """Returns the answer without the fields that must differ. A stream gets one request and gives one response.

        ``request`` is a message, or a line such as ``KV/Range key: 'k'``.
        """
        if isinstance(request, str):
            name, data = request.partition(" ")[0], request_of(request)
        else:
            name, data = METHOD_OF[request.DESCRIPTOR.full_name], request.SerializeToString()
        path = path_of(name)
        try:
            if METHODS[name].client_streaming:
                answer = next(self.stream(path, [data], TIMEOUT_S))
            else:
                answer = self.unary(path, data, TIMEOUT_S)
        except grpc.RpcError as error:
            return Answer(None, error.code().name, error.details())
        message: Any = message_types(name)[1].FromString(answer)
        self.revision = message.header.revision
        for field in DIFFERENT_HEADERS:
            message.header.ClearField(field)
        return Answer(message)
