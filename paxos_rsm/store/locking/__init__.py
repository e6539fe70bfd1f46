"""The recipe of locks and elections, for the client library and for the servers' Lock and Election services.

The recipe and the key names are etcd's, so etcd's own locks and elections work together with ours::

    NAME/694d8f0c1a2b3c04   created at revision 17   holds the lock, or leads
    NAME/694d8f0c1a2b3c31   created at revision 21   waits for the deletion of the key above
    NAME/694d8f0c1a2b3c77   created at revision 22   waits for the deletion of the key above

1. A contender creates a key from the name and the number of its lease. The key is deleted when the lease expires.
2. The create revision of the key decides the order. It is also the *fencing token*. A resource that remembers the
   highest token and refuses lower ones is safe even from a holder that was paused and does not know yet that its lease
   has expired.
3. Each contender watches the key before its own, so a release wakes up one of them. It then checks again, because the
   deleted key may have belonged to a contender that gave up. Near the front, a client needs no such read: it gets
   all deletions together, once there are enough to admit it.

Read ``queue_entries`` first: it has the transactions that change a queue. ``lock_queue`` reads a queue and waits in it.
``kept_alive`` renews a lease and reports its loss.
"""
