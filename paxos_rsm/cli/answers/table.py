"""``-w table``: columns for people. Long values are truncated, so scripts should not parse them."""

from collections.abc import Iterable

from google.protobuf.message import Message

from paxos_rsm.cli.answers.simple import lines, member_cells
from paxos_rsm.cli.output import Style, escaped, print_lines, print_table, text_of
from paxos_rsm.v1 import cluster_pb2, lease_pb2, maintenance_pb2, watch_pb2
from paxos_rsm.v1 import kv_pb2 as pb

MEMBER_COLUMNS = ("id", "status", "name", "peer addrs", "client addrs", "is learner")
REVISIONS = ("create revision", "mod revision", "version")
CELL_LENGTH_MAX = 80
"""Maximum characters of a key or a value."""


def print_answer(answer: Message, style: Style) -> None:
    """Prints a table, or the simple format if the response has no rows."""
    match answer:
        case pb.RangeResponse() if not style.count_only:
            _print_kvs(answer.kvs, style)
        case pb.PutResponse() if answer.HasField("prev_kv"):
            print_lines([b"OK"])
            _print_kvs([answer.prev_kv], style)
        case pb.DeleteRangeResponse() if answer.prev_kvs:
            print_lines([b"%d" % answer.deleted])
            _print_kvs(answer.prev_kvs, style)
        case pb.TxnResponse():
            print_lines([b"SUCCESS" if answer.succeeded else b"FAILURE"])
            for response in answer.responses:
                if kind := response.WhichOneof("response"):
                    print_answer(getattr(response, kind), style)
        case watch_pb2.WatchResponse() if answer.events:
            _print_events(answer.events, style)
        case (
            cluster_pb2.MemberListResponse()
            | cluster_pb2.MemberAddResponse()
            | cluster_pb2.MemberRemoveResponse()
            | cluster_pb2.MemberUpdateResponse()
            | cluster_pb2.MemberPromoteResponse()
        ):
            print_table(MEMBER_COLUMNS, map(member_cells, answer.members))
        case maintenance_pb2.AlarmResponse():
            rows = [(f"{a.memberID:x}", maintenance_pb2.AlarmType.Name(a.alarm)) for a in answer.alarms]
            print_table(("member id", "alarm"), rows)
        case lease_pb2.LeaseLeasesResponse():
            print_table(("lease",), [(f"{lease.ID:016x}",) for lease in answer.leases])
        case lease_pb2.LeaseTimeToLiveResponse():
            keys = ", ".join(_cell(key, style) for key in answer.keys)
            row = (f"{answer.ID:016x}", str(answer.grantedTTL), str(answer.TTL), keys)
            columns = ("lease", "granted (s)", "remaining (s)", "keys")
            shown = len(columns) if style.with_keys else len(columns) - 1
            print_table(columns[:shown], [row[:shown]], right=columns[1:3])
        case pb.LeaseGrantResponse() | pb.LeaseKeepAliveResponse():
            print_table(("lease", "ttl (s)"), [(f"{answer.ID:016x}", str(answer.TTL))], right=("ttl (s)",))
        case _:
            print_lines(lines(answer, style))


def _cell(data: bytes, style: Style) -> str:
    return text_of(escaped(data[:CELL_LENGTH_MAX]).encode() if style.hex else data, CELL_LENGTH_MAX)


def _print_kvs(kvs: Iterable[pb.KeyValue], style: Style) -> None:
    kvs = list(kvs)
    cells = {"key": [_cell(kv.key, style) for kv in kvs]}
    if style.with_value:
        cells["value"] = [_cell(kv.value, style) for kv in kvs]
    cells["create revision"] = [str(kv.create_revision) for kv in kvs]
    cells["mod revision"] = [str(kv.mod_revision) for kv in kvs]
    cells["version"] = [str(kv.version) for kv in kvs]
    if any(kv.lease for kv in kvs):
        cells["lease"] = [f"{kv.lease:x}" if kv.lease else "" for kv in kvs]
    print_table(list(cells), zip(*cells.values(), strict=True), right=REVISIONS)


def _print_events(events: Iterable[watch_pb2.Event], style: Style) -> None:
    with_previous = any(event.HasField("prev_kv") for event in events)
    rows = []
    for event in events:
        kv, kind = event.kv, watch_pb2.Event.EventType.Name(event.type)
        before = [_cell(event.prev_kv.value, style)] if with_previous else []
        revisions = str(kv.mod_revision), str(kv.version)
        rows.append([kind, _cell(kv.key, style), _cell(kv.value, style), *before, *revisions])
    columns = ("event", "key", "value", *["before"] * with_previous, "mod revision", "version")
    print_table(columns, rows, right=("mod revision", "version"))
