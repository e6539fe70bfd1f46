"""``paxos-rsm state``: shows and compares the state of a service or a raw state machine.

``command`` has the options, and chooses between ``showing``, ``comparing`` and ``editing``. ``sources`` reads a backup,
a directory or the cluster, and ``members`` fetches from running servers. ``users_code`` runs the user's class, which
happens only in this process.
"""
