"""One member of a cluster: connects the protocol to the log on disk, the peers and the state machine.

Imports point down this list::

    handle           all that the services may use
    driver/          the event loop, the timer and the files
    replica          one synchronous step, which combines the parts below
    frames/          the frames of sessions, and their way to the leader
    raw_policy       the policy for a user's code
    replays/         the check that a replay repeats its results
    policy           what a kind of state machine may change
    timing/          the state machine's time and timers
    pending_reads    linearizable reads
    checks/          the checks that the members agree
    members/         forming the cluster, and requested changes
    durability       the barrier that holds votes until they are on disk
    snapshots/       when to take snapshots, and their transfer

Read ``driver/loop.py`` first: it turns inputs into writes, messages and applied entries. Then read ``replica.py``, and
``frames/router.py`` for the way of a command into the log.
"""
