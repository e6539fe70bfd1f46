"""Which directories a server sets aside for a substitute.

tests/integration/cluster/test_replacing.py has the whole story.
"""

from dataclasses import replace

import pytest

from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.server.bootstrap.substitute import _is_obsolete
from paxos_rsm.slot_log.datadir.identity import read_identity
from tests.unit.server.bootstrap.survivors import INCARNATION, LOG, OLD, PATH, survivor

OTHER = Member(0x222, 2, "n2", "http://h2:2")
SUBSTITUTE = Member(0, 9, "n1", "http://h1:1", learner=True)
REPORTED = Configuration(OLD.cluster_id, (OTHER, SUBSTITUTE), QuorumSizes.majority(1))


@pytest.mark.parametrize(
    ("story", "writes", "differences", "reported", "is_obsolete"),
    [
        ("the replaced member", LOG, {"joined": True}, replace(REPORTED, removed=(INCARNATION,)), True),
        ("wiped, and started as an initial member", (), {}, REPORTED, True),
        ("the same in a cluster that was restored or forced", (), {"cluster_id": 5}, REPORTED, True),
        ("a member of the configuration", LOG, {}, OLD, False),
        (
            "the substitute itself, before it has joined",
            (),
            {"joined": True, "member_id": 9},
            REPORTED,
            False,
        ),
        ("a later member than the answer knows", LOG, {"joined": True}, REPORTED, False),
        ("a member of another cluster", LOG, {"cluster_id": 5}, REPORTED, False),
        ("restored for a new cluster", (), {"cluster_id": 5, "restored_from": "ab"}, REPORTED, False),
    ],
)
def test_only_useless_data_is_set_aside(story, writes, differences, reported, is_obsolete):
    """``differences`` change n1's stored identity. ``reported`` is the configuration that the cluster reports."""
    files = survivor(writes)
    identity = replace(read_identity(files, PATH), **differences)
    assert _is_obsolete(files, PATH, identity, reported) is is_obsolete, story
