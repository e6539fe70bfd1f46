"""With ``--hex``, IDs are printed in hexadecimal."""

from paxos_rsm.cli.answers import fields
from paxos_rsm.cli.answers.ids import with_hex_ids
from paxos_rsm.v1 import cluster_pb2


def test_only_ids_change_and_only_those_of_leases_are_padded():
    shown = {
        "members": [{"ID": 255}],
        "leases": [{"id": 255}],
        "leader": "n1",
        "member_id": None,
        "revision": 255,
    }
    assert with_hex_ids(shown) == {**shown, "members": [{"ID": "ff"}], "leases": [{"id": "00000000000000ff"}]}
    listed = cluster_pb2.MemberListResponse(members=[{"ID": 255}])
    assert b'"ID" : ff' in fields.lines(listed, hex_ids=True)
