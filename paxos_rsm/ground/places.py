"""The places in the queue of a lock or an election. Their keys are NAME/LEASE, as those of etcd's clients."""


def place_key(name: bytes, lease: int) -> bytes:
    """Returns the key with which a lease queues for ``name``."""
    return b"%s/%x" % (name, lease)


def is_place(name: bytes, key: bytes, lease: int) -> bool:
    """Whether a key, which belongs to ``lease``, is in the queue of ``name``.

    The queue of ``jobs`` ignores the key ``jobs/1`` and the lock ``jobs/eu``.
    """
    return lease != 0 and key == place_key(name, lease)
