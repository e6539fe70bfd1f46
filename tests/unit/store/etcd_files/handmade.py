"""Builds etcd databases item by item."""

from paxos_rsm.store.etcd_files.bbolt import Plan, Writer
from paxos_rsm.store.etcd_files.etcd_database import REVISION
from paxos_rsm.v1.kv_pb2 import KeyValue


def database(keys, **meta):
    """Returns a database with these items in the bucket ``key``."""
    return written({b"key": keys, b"meta": sorted((name.encode(), value) for name, value in meta.items())})


def written(buckets):
    """Returns a database with these items."""
    plans = {name: Plan() for name in buckets}
    for name, items in buckets.items():
        plans[name].add((key, len(value)) for key, value in items)
    return b"".join(Writer(plans).pages({name: [items] for name, items in buckets.items()}))


def version(revision, place=0, *, key=b"k", create=None, number=1, value=b"v", lease=0):
    """Returns the database item of a put. ``number`` is the key's version, and ``place`` the sub-revision."""
    kv = KeyValue(
        key=key,
        create_revision=create or revision,
        mod_revision=revision,
        version=number,
        value=value,
        lease=lease,
    )
    return REVISION.pack(revision, b"_", place), kv.SerializeToString()


def deleted(revision, key=b"k"):
    """Returns the database item of a deletion (a tombstone)."""
    return REVISION.pack(revision, b"_", 0) + b"t", KeyValue(key=key).SerializeToString()
