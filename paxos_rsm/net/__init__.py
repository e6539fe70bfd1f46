"""gRPC, HTTP and TLS. Knows nothing of Paxos.

Read ``interface`` first. It has two implementations: ``builtin/`` and ``grpcio_channel``.
"""
