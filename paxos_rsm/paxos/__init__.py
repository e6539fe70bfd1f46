"""The consensus protocol: Multi-Paxos with changes of the members, leader election and linearizable reads.

The package does no I/O and has no clock. Its driver steps a :class:`~paxos_rsm.paxos.node.Node` like this::

    node.step(sender, message)  # for each message, and node.tick() at regular intervals
    ready = node.ready()  # then write, send and apply what it says: ready.py has the order

docs/internals/protocol.md has the rules that the comments cite. Read ``ready``, ``node`` and ``leading`` first.
"""
