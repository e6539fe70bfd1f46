"""``paxos-rsm mv`` against a simulated server."""

import asyncio

import pytest

from paxos_rsm.store.machine.types import DeleteRange, LeaseGrant, Put
from tests.unit.cli.helpers import check_refused, refused, run, shown, stored, submitted, values

FOLDER = "mv", "--prefix", "a/", "b/"


def test_keys_move_at_one_revision_with_their_values_and_leases(server):
    server.execute(LeaseGrant(60, 7), Put(b"a/", b"1"), Put(b"a/x/\xff", b"\xff", lease=7))
    server.execute(Put(b"a", b"2"), Put(b"a0"), Put(b"b/other"))
    assert run("mv", "a", "ab").output == "1\n"
    assert shown(*FOLDER) == {"moved": 2}
    assert values(server) == {b"a0": b"", b"ab": b"2", b"b/": b"1", b"b/other": b"", b"b/x/\xff": b"\xff"}
    permanent, leased = map(stored(server).get, (b"b/", b"b/x/\xff"))
    assert (permanent.lease, leased.lease, leased.mod_revision) == (0, 7, permanent.mod_revision)


def test_only_the_flag_force_overwrites(server):
    server.execute(Put(b"a/x", b"new"), Put(b"b/x", b"old"))
    assert "--force" in refused(*FOLDER, code=1)
    assert run("mv", "a/x", "b/x", env={"PAXOS_RSM_MV_FORCE": "1"}).exit_code == 1
    assert shown(*FOLDER, "--force") == {"moved": 1}
    assert values(server) == {b"b/x": b"new"}


def test_doubtful_names_and_locks_are_refused_even_with_force(server):
    server.execute(LeaseGrant(60, 255), Put(b"lock/ff", lease=255), Put(b"leased", lease=255), Put(b"a/x"))
    usage = {"a/x a/x": "equal", "a/x ''": "empty", "a/x b/": "full name", "a/ b/": "--prefix"}
    usage |= dict.fromkeys(("--prefix a/ a/b/", "--prefix a/b/ a/"), "overlap")
    usage |= dict.fromkeys(("--prefix a b/", "--prefix a/ b", "--prefix a/ /"), "slash")
    failures = {"a b": "--prefix", "--prefix c/ b/": "not exist"}
    failures |= dict.fromkeys(("lock/ff b", "--prefix lock/ b/", "a/x lock/ff", "leased b/ff"), "a lock")
    for code, expected in (128, usage), (1, failures):
        check_refused({f"mv --force {names}": words for names, words in expected.items()}, code=code)
    assert not submitted(server)


@pytest.mark.parametrize("overwrites", [False, True])
@pytest.mark.parametrize("change", [Put(b"a/x", b"2"), Put(b"a/new"), DeleteRange(b"a/x"), Put(b"b/x", b"2")])
def test_a_concurrent_write_is_never_lost(server, change, overwrites):
    def interfere(message):
        if message.HasField("submit"):
            server.execute(change)
            expected.update(stored(server))

    expected = {}
    server.execute(Put(b"a/x"), Put(b"a/y"), Put(b"b/x" if overwrites else b"c"))
    server.tap.reply = interfere
    assert "changed" in refused(*FOLDER, "--force", code=1)
    assert stored(server) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("limits", "count", "fits"),
    [
        ({}, 126, True),
        ({}, 127, False),
        ({"max_txn_ops": 200}, 198, True),
        ({"request_bytes_max": 1024}, 126, False),
    ],
)
def test_moves_all_keys_or_none(start, limits, count, fits):
    (server,) = start(1, **limits)
    asyncio.run(asyncio.sleep(2))  # the leader logs its limits
    server.execute(*(Put(b"a/%d" % number) for number in range(count)))
    assert ("one transaction" in run(*FOLDER).stderr) != fits
    assert [key[:2] for key in stored(server)] == [b"b/" if fits else b"a/"] * count


@pytest.mark.parametrize("record", [b"a/job/last", b"b/job/last"])
def test_the_record_of_a_schedule_moves_only_alone(server, record):
    server.execute(Put(b"a/job/last", b"other"), Put(record, b"1766750400"))
    assert "schedule" in refused(*FOLDER, "--force", code=1)
    assert shown("mv", record.decode(), "c/job/last") == {"moved": 1}
