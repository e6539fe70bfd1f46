"""``-w simple``: lines for people and shell scripts, as etcdctl prints them.

Keys and values are printed as unchanged bytes. A key without a value (``--keys-only``, a deletion) is followed by an
empty line.
"""

from collections.abc import Iterator

from google.protobuf.message import Message

from paxos_rsm.cli.output import Style, escaped, one_line
from paxos_rsm.v1 import cluster_pb2, lease_pb2, maintenance_pb2, watch_pb2
from paxos_rsm.v1 import kv_pb2 as pb


def lines(answer: Message, style: Style) -> Iterator[bytes]:
    match answer:
        case pb.RangeResponse():
            if style.count_only:
                yield b"%d" % answer.count
            for kv in answer.kvs:
                yield from _kv(kv, style)
        case pb.PutResponse():
            yield b"OK"
            if answer.HasField("prev_kv"):
                yield from _kv(answer.prev_kv, style)
        case pb.DeleteRangeResponse():
            yield b"%d" % answer.deleted
            for kv in answer.prev_kvs:
                yield from _kv(kv, style)
        case pb.TxnResponse():
            yield b"SUCCESS" if answer.succeeded else b"FAILURE"
            for response in answer.responses:
                if kind := response.WhichOneof("response"):
                    yield b""
                    yield from lines(getattr(response, kind), style)
        case watch_pb2.WatchResponse():
            if not answer.events:
                yield b"progress notify: %d" % answer.header.revision
            for event in answer.events:
                yield watch_pb2.Event.EventType.Name(event.type).encode()
                if event.HasField("prev_kv"):
                    yield from _kv(event.prev_kv, style)
                yield from _kv(event.kv, style)
        case cluster_pb2.MemberListResponse():
            for member in answer.members:
                yield ", ".join(member_cells(member)).encode()
        case maintenance_pb2.AlarmResponse():
            for alarm in answer.alarms:
                name = maintenance_pb2.AlarmType.Name(alarm.alarm)
                yield f"memberID:{alarm.memberID} alarm:{name} ".encode()
        case pb.LeaseGrantResponse():
            yield b"lease %016x granted with TTL(%ds)" % (answer.ID, answer.TTL)
        case pb.LeaseKeepAliveResponse():
            yield b"lease %016x keepalived with TTL(%d)" % (answer.ID, answer.TTL)
        case lease_pb2.LeaseTimeToLiveResponse() if answer.TTL == -1 and answer.grantedTTL == 0:
            yield b"lease %016x already expired" % answer.ID
        case lease_pb2.LeaseTimeToLiveResponse():
            text = b"lease %016x granted with TTL(%ds), remaining(%ds)"
            text %= (answer.ID, answer.grantedTTL, answer.TTL)
            keys = " ".join(map(one_line, answer.keys)).encode()
            yield text + (b", attached keys([%s])" % keys if style.with_keys else b"")
        case lease_pb2.LeaseLeasesResponse():
            yield b"found %d leases" % len(answer.leases)
            for lease in answer.leases:
                yield b"%016x" % lease.ID
        case _:
            raise TypeError(f"{type(answer).__name__} has no simple form")


def _kv(kv: pb.KeyValue, style: Style) -> Iterator[bytes]:
    for data in [kv.value] if style.value_only else [kv.key, kv.value]:
        yield escaped(data).encode() if style.hex else data


def member_cells(member: cluster_pb2.ClusterMember) -> list[str]:
    return [
        f"{member.ID:x}",
        "started" if member.name else "unstarted",
        member.name,
        ",".join(member.peerURLs),
        ",".join(member.clientURLs),
        str(member.isLearner).lower(),
    ]
