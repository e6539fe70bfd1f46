"""Methods that etcd has added or refuses since version 3.5. An older installed etcd must give its older answer."""

import pytest

from tests.etcd.real_etcd import etcd_version
from tests.etcd.stores import Store
from tests.etcd.watch_streams import Stream

COMPACTED = 4


@pytest.fixture(scope="module")
def stores(both: tuple[Store, Store]) -> tuple[Store, Store]:
    """The real etcd and our follower, at revision 6."""
    for store in both:
        for number in range(5):
            store.call(f"KV/Put key: 'k{number % 2}'")
        store.call(f"KV/Compact revision: {COMPACTED}")
    return both


def test_hashkv_accepts_and_refuses_the_same_revisions_as_etcd(stores: tuple[Store, Store]) -> None:
    for revision in (-1, 0, 1, 3, COMPACTED, 5, 6, 7):
        theirs, ours = (store.call(f"Maintenance/HashKV revision: {revision}") for store in stores)
        if revision == COMPACTED:
            # etcd answers with a hash from before the compaction. An older etcd refuses the call.
            assert theirs.code == ("OK" if etcd_version() >= (3, 5, 10) else "OUT_OF_RANGE")
            assert ours.message.compact_revision == COMPACTED
            continue
        for answer in (theirs, ours):
            if answer.message is not None:
                assert answer.message.hash
                answer.message.ClearField("hash")
                answer.message.ClearField("hash_revision")  # since 3.6
        assert theirs == ours, revision


def test_auth_status_and_downgrade_answer_as_in_etcd_3_5(stores: tuple[Store, Store]) -> None:
    versions = ("", "3", "3.7", "3.8.0", "v3.4", "3.4-x", "3.3.0-rc.1+x", "3.3.0-")
    for line in (
        "Auth/AuthStatus",
        "Maintenance/Downgrade action: ENABLE version: '2.3'",
        *(f"Maintenance/Downgrade version: '{version}'" for version in versions),
    ):
        theirs, ours = (store.call(line) for store in stores)
        assert theirs == ours if etcd_version() >= (3, 5, 0) else theirs.code == "UNIMPLEMENTED", line


def test_cancelling_a_downgrade_succeeds(stores: tuple[Store, Store]) -> None:
    theirs, ours = (store.call("Maintenance/Downgrade action: CANCEL") for store in stores)
    assert ours.message.version == "3.7"
    assert (theirs.code == "OK") == (etcd_version() >= (3, 6, 0))


def test_a_watch_from_a_negative_revision_is_refused(stores: tuple[Store, Store]) -> None:
    answers = []
    for store in stores:
        stream = Stream(store)
        stream.create(key=b"k0", start_revision=-1)
        answers.append(stream.next())
        stream.close()
    theirs, ours = answers
    assert (ours.watch_id, ours.canceled) == (-1, True)
    assert theirs == ours if etcd_version() >= (3, 5, 13) else not theirs.canceled
