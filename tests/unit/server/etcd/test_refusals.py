"""Requests that etcd's services refuse, and odd ones that they answer. ``tests/campaigns/fuzz`` has random ones.

Each is refused with etcd's status and message, or with our own message if etcd has none, and changes nothing.
"""

import logging

import pytest
from google.protobuf import json_format

from paxos_rsm.calls.sessions.own_sessions import SESSION_COUNT
from paxos_rsm.paxos.configuration_changes import AddMember
from paxos_rsm.paxos.membership import Member
from paxos_rsm.store.machine.types import Compact, LeaseGrant, Put
from tests.integration.raw import METHODS, request_of
from tests.stage import REQUEST_BYTES_MAX, simulated, staged, until

pytestmark = simulated

LEARNERS = (50, 51)
"""Member ids of learners that have not started."""
NAMES = {"MAX": str(2**63 - 1), "MIN": str(-(2**63)), "LARGE": f"'{'x' * (REQUEST_BYTES_MAX + 1)}'"}
"""Values for which the requests below have a name. The last one is longer than a request may be."""
PUT = " success { request_put { key: 'k' } }"

REFUSED = {
    "INVALID_ARGUMENT etcdserver: key is not provided": [
        "KV/Put",
        "KV/Range range_end: 'z'",
        "KV/DeleteRange",
        "KV/Txn compare {}",
    ],
    "INVALID_ARGUMENT etcdserver: key not found": [
        "KV/Put key: 'none' ignore_value: true",
        "KV/Txn success {}",
    ],
    "INVALID_ARGUMENT etcdserver: invalid sort option": [
        "KV/Range key: 'k' sort_order: 9",
        "KV/Range key: 'k' sort_target: -1",
    ],
    "INVALID_ARGUMENT etcdserver: value is provided": ["KV/Put key: 'k' value: 'v' ignore_value: true"],
    "INVALID_ARGUMENT etcdserver: lease is provided": ["KV/Put key: 'k' lease: 119 ignore_lease: true"],
    "INVALID_ARGUMENT etcdserver: request is too large": [
        "KV/Put key: LARGE",
        "KV/Put key: 'k' value: LARGE",
        "KV/Range key: LARGE",
    ],
    "INVALID_ARGUMENT etcdserver: too many operations in txn request": [
        "KV/Txn" + PUT * 129,
        "KV/Txn" + PUT.replace("success", "failure") * 129,
    ],
    "INVALID_ARGUMENT etcdserver: duplicate key given in txn request": ["KV/Txn" + PUT * 2],
    "INVALID_ARGUMENT paxos_rsm: a compare has a target or a result that is unknown": [
        "KV/Txn compare { key: 'k' result: 9 }",
        "KV/Txn compare { key: 'k' target: -1 }",
    ],
    "OUT_OF_RANGE etcdserver: mvcc: required revision has been compacted": [
        "KV/Range key: 'k' revision: 1",
        "KV/Txn success { request_range { key: 'k' revision: 1 } }",
        "KV/Compact revision: -1",
        "KV/Compact revision: 4",
        "Maintenance/HashKV revision: 1",
    ],
    "OUT_OF_RANGE etcdserver: mvcc: required revision is a future revision": [
        "KV/Range key: 'k' revision: MAX",
        "KV/Compact revision: MAX",
        "Maintenance/HashKV revision: MAX",
    ],
    "NOT_FOUND etcdserver: requested lease not found": [
        "KV/Put key: 'k' lease: -1",
        "KV/Put key: 'k' lease: MIN",
        "Lease/LeaseRevoke",
        "Lease/LeaseRevoke ID: MIN",
    ],
    "FAILED_PRECONDITION etcdserver: lease already exists": ["Lease/LeaseGrant TTL: 119 ID: 119"],
    "OUT_OF_RANGE etcdserver: too large lease TTL": [
        "Lease/LeaseGrant TTL: 9000000001",
        "Lease/LeaseGrant TTL: MAX ID: MIN",
    ],
    "FAILED_PRECONDITION etcdserver: bad leader transferee": [
        f"Maintenance/MoveLeader targetID: {target}" for target in (0, *LEARNERS, 52, 2**64 - 1)
    ],
    "INVALID_ARGUMENT etcdserver: invalid downgrade target version": [
        "Maintenance/Downgrade action: VALIDATE version: '3.4'",
        "Maintenance/Downgrade action: ENABLE version: '3.4.0'",
    ],
    "INVALID_ARGUMENT etcdserver: wrong downgrade target version format": [
        "Maintenance/Downgrade action: VALIDATE",
        "Maintenance/Downgrade action: ENABLE version: '3'",
    ],
    "INVALID_ARGUMENT etcdserver: given member URLs are invalid": [
        "Cluster/MemberAdd",
        "Cluster/MemberAdd peerURLs: 'http://" + "h" * 60_000 + ":9' isLearner: true",
        *(
            f"Cluster/{method} ID: 50 peerURLs: '{url}'".replace("MemberAdd ID: 50", "MemberAdd")
            for url in ("", "c:2380", "ftp://c:2380", "http://c", "http://c:2380/x")
            for method in ("MemberAdd", "MemberUpdate")
        ),
    ],
    "INVALID_ARGUMENT paxos_rsm: a member has one peer URL, and 2 were given; give the one that all others can "
    "reach. A server that needs another URL gets it by its --peer-dial-urls": [
        "Cluster/MemberAdd peerURLs: 'http://127.0.0.1:9' peerURLs: 'http://127.0.0.1:8'"
    ],
    "NOT_FOUND etcdserver: member not found": [
        "Cluster/MemberUpdate ID: 1 peerURLs: 'http://127.0.0.1:9'",
        "Cluster/MemberRemove",
        "Cluster/MemberRemove ID: 18446744073709551615",
        "Cluster/MemberPromote",
    ],
    "FAILED_PRECONDITION etcdserver: Peer URLs already exists": [
        "Cluster/MemberAdd peerURLs: 'http://n50:2380'"
    ],
    "FAILED_PRECONDITION etcdserver: can only promote a learner member": ["Cluster/MemberPromote ID: OWN_ID"],
    "FAILED_PRECONDITION etcdserver: too many learner members in cluster": [
        "Cluster/MemberAdd peerURLs: 'http://d:2380' isLearner: true"
    ],
    # Locks and elections. etcd's server uses its own client here, which drops the status code.
    "UNKNOWN etcdserver: requested lease not found": [
        "Lock/Lock name: 'l' lease: -1",
        "Election/Campaign name: 'e' lease: MAX",
    ],
    "UNKNOWN etcdserver: request is too large": [
        "Lock/Lock name: LARGE lease: 119",
        "Election/Campaign name: 'e' lease: 119 value: LARGE",
    ],
    "UNKNOWN etcdserver: key is not provided": ["Lock/Unlock", "Election/Proclaim leader {}"],
    'UNKNOWN "leader" field must be provided': ["Election/Proclaim", "Election/Resign"],
    "UNKNOWN election: not leader": [
        "Election/Proclaim leader { name: 'e' key: 'e/1' rev: 3 lease: 119 }",
    ],
    "UNKNOWN election: no leader": ["Election/Leader name: 'e'", "Election/Leader"],
}
"""Requests as a method and protobuf's text format, by the status and the message with which they are refused."""

ODD = {
    # A negative limit or revision has no effect.
    "KV/Range key: 'k' limit: -1 revision: MIN min_mod_revision: -1 keys_only: true": {"count": "1"},
    # A range that ends before it begins is empty.
    "KV/DeleteRange key: 'z' range_end: 'a'": {},
    # For a lease that does not exist, the remaining time is a normal answer, not an error.
    "Lease/LeaseTimeToLive ID: -1 keys: true": {"ID": "-1", "TTL": "-1"},
    "Lease/LeaseTimeToLive": {"TTL": "-1"},
    # A lease without a valid time gets the shortest one. Negative ids are allowed.
    "Lease/LeaseGrant TTL: MIN ID: -7": {"ID": "-7", "TTL": "2"},
    "Lease/LeaseRevoke ID: -7": {},
    # Unlocking or resigning without a key succeeds.
    "Lock/Unlock key: 'of no lock'": {},
    "Election/Resign leader { name: 'e' key: 'e/1' rev: 3 }": {},
}

UNKNOWN_FIELDS = b"\xf8\x3e\x01\xfa\x3e\x03abc\xfd\x3e\1\2\3\4"
"""Field 1007 as an integer, as bytes and as 32 bits."""


@pytest.fixture
async def stage(caplog):
    """The services of a member that leads. After the test its state has not changed."""
    async with staged() as stage:
        for member_id, promote in zip(LEARNERS, (False, True), strict=True):
            member = Member(0, member_id, "", f"http://n{member_id}:2380", learner=True, promote=promote)
            await stage.replica.admin.change_members(AddMember(member))
        await until(lambda: stage.replica.status().sessions == SESSION_COUNT)
        for command in (*[Put(b"k", b"4")] * 5, Compact(4), LeaseGrant(3_600, 119)):
            stage.machine.execute(command)

        def state():
            return stage.machine.revision, stage.machine.lease_ids(), stage.node.configuration

        before = state()
        yield stage
        assert state() == before
    assert not [each for each in caplog.records if each.levelno >= logging.ERROR]


def request(stage, line):
    """Returns the method and the encoded request of a line, with fields that must be ignored."""
    for value in (*NAMES.items(), ("OWN_ID", str(stage.config.member_id))):
        line = line.replace(*value)
    return line.partition(" ")[0], request_of(line) + UNKNOWN_FIELDS


async def refusal(stage, method, data):
    """Returns the status and the message of a call that must fail."""
    code, details = await (await stage.stream(method, data)).ended()
    return f"{code.name} {details}"


@pytest.mark.slow
async def test_invalid_requests_are_refused_with_etcds_status_and_message(stage):
    logged_slots = 0
    for expected, lines in REFUSED.items():
        for line in lines:
            slot = stage.replica.state.applied_slot
            answer = await refusal(stage, *request(stage, line))
            assert answer == expected or (answer.startswith(expected) and "UNIMPLEMENTED" in expected), line[
                :100
            ]
            if "INVALID_ARGUMENT" in expected:
                logged_slots += stage.replica.state.applied_slot - slot
    assert logged_slots == 1, (
        "all but one are refused before the log; only the store knows that a key does not exist"
    )


@pytest.mark.slow
@pytest.mark.parametrize("garbage", [b"\xff" * 40, b"\x0a\xff\xff\xff\xff\x0f", b"\x0a\x05abc", b"\x12" * 3])
async def test_every_method_refuses_what_does_not_parse(stage, garbage):
    for method in METHODS:
        if not method.startswith("Admin/"):
            answer = await refusal(stage, method, garbage)
            # Methods that this version does not support fail for every request.
            assert answer.startswith("INVALID_ARGUMENT ") or "this version" in answer, (method, answer)


async def test_unusual_but_valid_requests_are_answered(stage):
    for line, expected in ODD.items():
        method, data = request(stage, line)
        answer = await stage.call(method, data)
        shown = json_format.MessageToDict(answer, preserving_proto_field_name=True)
        assert shown.items() >= expected.items(), line
