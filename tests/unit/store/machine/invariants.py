from collections import Counter

from paxos_rsm.store.machine.records import KEY, LEASE, LEASE_BYTES, MOD, VERSION, bytes_of, mod_of
from paxos_rsm.store.revision_jumps import is_jump


def require_invariants(store):
    """Fails if an invariant of the store does not hold.

    Checks nothing while the versions of a large deletion are being moved.
    """
    if store.log.deletion is not None:
        return
    compacted = store.compacted_revision
    newest, older = store._newest, store._older
    log = store.log.between(store.log.first, store.log.end)
    every = Counter([record for records in older.values() for record in records] + list(newest.values()))
    base = every - Counter(log)
    kept = [record for record in log if record[MOD] > compacted]
    kept += filter(None, (store._version_at(key, compacted) for key in {record[KEY] for record in every}))
    attached = {(record[LEASE], key) for key, record in newest.items() if record[LEASE]}

    assert list(store._live) == sorted(newest), "the live keys are the existing ones"
    assert list(store._dead) == sorted(older.keys() - newest.keys()), "the dead keys have only older versions"
    assert not Counter(log) - every, "every record in the log is kept"
    assert all(record[MOD] <= compacted for record in base), "the log has every record above the compaction"
    assert len({record[KEY] for record in base}) == base.total(), (
        "each key has at most one version from before the log"
    )
    assert all(record[VERSION] for record in base), "deletions are always in the log"
    assert log == sorted(log, key=mod_of), "the log is in the order of revisions"
    if log and log[-1][MOD] != store.revision:
        assert is_jump(log[-1][MOD], store.revision), "the log ends with the latest revision, or before a gap"
    assert store.state_bytes == sum(map(bytes_of, kept)) + LEASE_BYTES * len(store.leases)
    live_bytes = sum(map(bytes_of, newest.values())) + LEASE_BYTES * len(store.leases)
    assert store.old_bytes() == store.state_bytes - live_bytes
    for key, records in older.items():
        versions = [*records, newest[key]] if key in newest else records
        assert records
        assert versions == sorted(versions, key=mod_of)
        assert (key in newest) == bool(versions[-1][VERSION]), (
            "a key is deleted if and only if its last record says so"
        )
    held = {(lease, key) for lease in store.leases.ids() for key in store.leases._leases[lease].attached}
    assert held == attached, "a lease holds the keys that name it"
