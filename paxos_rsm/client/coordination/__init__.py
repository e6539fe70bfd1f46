"""Locks, elections, groups, barriers, views and scheduled work, all built on the key-value store.

Most recipes use a *queue*: the keys NAME/LEASE, ordered by their create revisions. A *hold* is one attempt to get a
lock, from its entry into the queue until its release. Read the modules for locks in this order:

1. ``hold_machine`` defines the states of a hold.
2. ``hold`` drives that machine, and ``hold_key`` sends its requests.
3. ``owners`` decides which hold a caller may release when tasks or threads share a lock object.
4. ``lock_state`` and ``locks`` build the public classes from these parts.
"""
