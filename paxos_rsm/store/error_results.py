"""Recognizes the key-value store's errors among the results of ``submit`` and ``query``."""

from paxos_rsm.net.failures import error_of
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1 import kv_pb2 as pb

ERROR_TAG = b"\x7a"
"""The first byte of a KvResult that is an error."""


def unless_store_error(raw: bytes) -> bytes:
    """Returns the result of any state machine, but raises it if it is an error of the key-value store."""
    if not raw.startswith(ERROR_TAG):
        return raw
    try:
        error = pb.KvResult.FromString(raw).error
    except DECODE_ERRORS:
        return raw
    if error.code and error.message.startswith(("etcdserver: ", "paxos_rsm: ")):
        raise error_of(error.code, error.message)
    return raw
