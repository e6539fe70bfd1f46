"""An import path of ``KvCodec`` that users' subclasses of ``KeyValueMachine`` rely on. The package does not use it."""

from paxos_rsm.api.kv_codec import KvCodec

__all__ = ["KvCodec"]
