"""``-w fields`` prints responses as etcdctl does."""

from paxos_rsm.cli.answers.fields import lines, mapping_lines
from paxos_rsm.v1 import maintenance_pb2
from tests.unit.cli.answers import samples


def printed(answer):
    """Returns the output for a response."""
    return b"".join(line + b"\n" for line in lines(answer)).decode()


def header(revision, rest=""):
    """Returns the four lines at the start of every answer."""
    ids = '"ClusterID" : 324952591200643719\n"MemberID" : 3319814642761637952\n'
    return f'{ids}"Revision" : {revision}\n"RaftTerm" : 2\n{rest}'


def kv(prefix, key, create, mod, version, value):
    """Returns the expected lines of one key. ``prefix`` comes before each field name."""
    return (
        f'"{prefix}Key" : "{key}"\n"{prefix}CreateRevision" : {create}\n"{prefix}ModRevision" : {mod}\n'
        f'"{prefix}Version" : {version}\n"{prefix}Value" : "{value}"\n"{prefix}Lease" : 0\n'
    )


A = ("a", 6, 13, 3, "2")
B = ("b", 14, 14, 1, r"x\"\n\xff\x01é")
INNER = '"ClusterID" : 0\n"MemberID" : 0\n"Revision" : 16\n"RaftTerm" : 0\n'


def test_prints_what_etcds_command_prints():
    for answer, output in (
        (samples.RANGE, header(14, kv("", *A) + kv("", *B) + '"More" : false\n"Count" : 2\n')),
        (samples.PUT, header(13)),
        (samples.PUT_PREV, header(13, kv("Prev", *A))),
        (samples.DELETED, header(15, '"Deleted" : 1\n' + kv("Prev", *A))),
        (
            samples.TXN,
            header(16, '"Succeeded" : false\n')
            + f'{INNER}{INNER}{kv("", *A)}"More" : false\n"Count" : 1\n{INNER}"Deleted" : 1\n{kv("Prev", *B)}',
        ),
        (
            samples.WATCHED,
            header(21, '"Type" : PUT\n' + kv("", *A) + '"Type" : DELETE\n' + kv("Prev", *A))
            + kv("", "a", 0, 21, 0, ""),
        ),
        (samples.GRANTED, header(17, '"ID" : 2324035562372581424\n"TTL" : 100\n')),
        (samples.REVOKED, header(17)),
        (
            samples.LEFT,
            header(18, '"ID" : 2324035562372581424\n"TTL" : 99\n"GrantedTTL" : 100\n"Key" : "la"\n'),
        ),
        (samples.LEASES, header(17, '"ID" : 2324035562372581424\n')),
        (
            samples.MEMBERS,
            header(0, '"ID" : 3319814642761637952\n"Name" : "e1"\n"PeerURL" : "http://127.0.0.1:23800"\n')
            + '"ClientURL" : "http://127.0.0.1:23790"\n"IsLearner" : false\n\n',
        ),
        (
            maintenance_pb2.AlarmResponse(
                header=samples.header(3),
                alarms=[maintenance_pb2.AlarmMember(memberID=7, alarm=maintenance_pb2.CORRUPT)],
            ),
            header(3, '"MemberID" : 7\n"AlarmType" : CORRUPT\n'),
        ),
        (
            maintenance_pb2.EndpointStatusResponse(
                header=samples.header(29),
                version="3.4.23",
                dbSize=24576,
                leader=3319814642761637952,
                raftIndex=49,
                raftTerm=2,
                raftAppliedIndex=49,
            ),
            header(
                29,
                '"Version" : "3.4.23"\n"DBSize" : 24576\n"Leader" : 3319814642761637952\n"IsLearner" : false\n'
                '"RaftIndex" : 49\n"RaftTerm" : 2\n"RaftAppliedIndex" : 49\n',
            ),
        ),
    ):
        assert printed(answer) == output


def test_a_plain_mapping_is_printed_with_go_style_names_and_values():
    shown = {"p50_ms": 1.5, "ok": True, "name": b"\xff", "endpoints": ["a", "b"], "nothing": None}
    assert list(mapping_lines(shown)) == [
        b'"P50Ms" : 1.5',
        b'"Ok" : true',
        b'"Name" : "\\xff"',
        b'"Endpoints" : [a b]',
        b'"Nothing" : ',
    ]
