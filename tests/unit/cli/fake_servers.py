"""Maintenance, Cluster and KV services in this process, for commands that call a single server."""

import contextlib
import hashlib
from concurrent import futures
from itertools import chain
from operator import methodcaller

import grpc
from google.protobuf.message_factory import GetMessageClass

from paxos_rsm._proto import admin_pb2, cluster_pb2, kv_pb2, maintenance_pb2, paxos_pb2

FILES = (kv_pb2, cluster_pb2, admin_pb2, maintenance_pb2)


class Member:
    """Member ``number`` of a cluster, at ``endpoint``. Member 1 leads."""

    def __init__(self, number, endpoint=""):
        self.number = number
        self.endpoint = endpoint
        self.members = [self]
        self.no_leader = False
        self.learner = False
        self.alarms = [maintenance_pb2.AlarmMember(memberID=255, alarm=maintenance_pb2.CORRUPT)]
        self.disarms = False
        self.blobs = [b"state", b" and more"]
        self.asked = []

    def _header(self):
        return kv_pb2.ResponseHeader(cluster_id=9, member_id=self.number, revision=5, raft_term=3)

    def Range(self, request, context):
        self.asked.append(request)
        if self.no_leader:
            context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
        return kv_pb2.RangeResponse(header=self._header())

    def _listed(self):
        return [
            cluster_pb2.ClusterMember(
                ID=each.number, name=f"n{each.number}", clientURLs=[f"http://{each.endpoint}"]
            )
            for each in self.members
        ]

    def MemberList(self, request, context):
        return cluster_pb2.MemberListResponse(header=self._header(), members=self._listed())

    def MemberAdd(self, request, context):
        self.asked.append(request)
        if not request.peerURLs[0].startswith("http"):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "etcdserver: given member URLs are invalid")
        added = cluster_pb2.ClusterMember(ID=0xABC, peerURLs=request.peerURLs, isLearner=True)
        other = cluster_pb2.ClusterMember(ID=0xABD, peerURLs=["http://yet-to-come:1"])
        first = cluster_pb2.ClusterMember(ID=1, name="n1", peerURLs=["http://a:2380"])
        return cluster_pb2.MemberAddResponse(
            header=self._header(), member=added, members=[first, added, other]
        )

    def MemberRemove(self, request, context):
        self.asked.append(request)
        if request.ID not in [each.number for each in self.members]:
            context.abort(grpc.StatusCode.NOT_FOUND, "etcdserver: member not found")
        return cluster_pb2.MemberRemoveResponse(header=self._header(), members=self._listed()[:1])

    def MemberUpdate(self, request, context):
        self.asked.append(request)
        return cluster_pb2.MemberUpdateResponse(header=self._header(), members=self._listed())

    def MemberPromote(self, request, context):
        self.asked.append(request)
        return cluster_pb2.MemberPromoteResponse(header=self._header(), members=self._listed())

    def MoveLeader(self, request, context):
        self.asked.append(request)
        return maintenance_pb2.MoveLeaderResponse(header=self._header())

    def Status(self, request, context):
        if isinstance(request, admin_pb2.StatusRequest):
            return admin_pb2.StatusResponse(
                name=f"n{self.number}",
                member_id=self.number,
                role="leader" if self.number == 1 else "follower",
                leader="n1",
                ballot=paxos_pb2.Ballot(round=3, node=2**62 + 1),
                decided_slot=12,
                applied_slot=11,
                compacted_slot=2,
                snapshot_slot=7,
                learner=self.learner,
                revision=9,
                log_bytes=2048,
                memory_bytes=3 << 20,
                version=f"0.{self.number}.0",
                digest=b"\xab\xcd" if request.digest else b"",
                members=[
                    admin_pb2.MemberStatus(
                        member_id=each.number, name=f"n{each.number}", client_urls=[f"http://{each.endpoint}"]
                    )
                    for each in self.members
                ],
            )
        return maintenance_pb2.EndpointStatusResponse(
            header=self._header(),
            version="3.5.0",
            dbSize=20480,
            leader=1,
            raftIndex=12,
            raftTerm=3,
            raftAppliedIndex=11,
        )

    def SetLogLevel(self, request, context):
        self.asked.append(request)
        if self.no_leader:
            context.abort(grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")
        return admin_pb2.SetLogLevelResponse()

    def HashKV(self, request, context):
        self.asked.append(request)
        return maintenance_pb2.HashKVResponse(header=self._header(), hash=77, compact_revision=-1)

    def Alarm(self, request, context):
        """Answers like etcd: a request disarms one alarm of one member, and the response contains what was disarmed."""
        self.asked.append(request)
        if request.action == maintenance_pb2.AlarmRequest.GET:
            answered = list(self.alarms)
        else:
            asked = maintenance_pb2.AlarmMember(memberID=request.memberID, alarm=request.alarm)
            answered = [asked] if asked in self.alarms and self.disarms else []
            self.alarms = [each for each in self.alarms if each not in answered]
        return maintenance_pb2.AlarmResponse(header=self._header(), alarms=answered)

    def Defragment(self, request, context):
        if self.no_leader:
            context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: server stopped")
        return maintenance_pb2.DefragmentResponse(header=self._header())

    def Snapshot(self, request, context):
        if self.no_leader:
            context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
        digest = hashlib.sha256(b"".join(self.blobs)).digest()
        for blob in (*self.blobs, digest[:10], digest[10:]):
            yield maintenance_pb2.SnapshotResponse(header=self._header(), blob=blob)


def _handlers(member):
    """Yields handlers for the methods of etcd's services that ``member`` has."""
    for service in chain.from_iterable(file.DESCRIPTOR.services_by_name.values() for file in FILES):
        handlers = {}
        for method in service.methods:
            if answer := getattr(member, method.name, None):
                kind = "unary_stream" if method.server_streaming else "unary_unary"
                read = GetMessageClass(method.input_type).FromString
                make = getattr(grpc, f"{kind}_rpc_method_handler")
                handlers[method.name] = make(answer, read, methodcaller("SerializeToString"))
        yield grpc.method_handlers_generic_handler(service.full_name, handlers)


@contextlib.contextmanager
def serving(*members):
    """Serves each member at its own endpoint. All members know each other."""
    servers, known = [], list(members)
    for member in members:
        server = grpc.server(futures.ThreadPoolExecutor(2))
        server.add_generic_rpc_handlers(tuple(_handlers(member)))
        member.endpoint = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
        member.members = known
        server.start()
        servers.append(server)
    try:
        yield
    finally:
        for server in servers:
            server.stop(0).wait()
