"""The messages and gRPC stubs that protoc makes of ``protos/``. ``paxos_pb2`` has the messages of Paxos.

::

    from paxos_rsm.v1 import kv_pb2, kv_pb2_grpc

Never edit them: ``make gen`` writes them. A wheel has each proto beside its module.
"""
