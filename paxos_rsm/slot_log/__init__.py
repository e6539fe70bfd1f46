"""The replicated log: runs ``paxos`` on disks and connections, and feeds each decided slot to a state machine.

::

    replica    runs the protocol, and feeds the state machine from the log
    wal        the write-ahead log, which syncs promises and votes to disk
    datadir    the other files of a server: identity, snapshots and backups
    transport  the connections between servers
    codec      converts messages and records to and from protobuf

It takes any ``StateMachine`` (``machines/base.py``), and is used through a ``ReplicaHandle`` (``replica/handle.py``).

Read ``paxos/ready.py`` first, then ``replica/driver/loop.py``.
"""
