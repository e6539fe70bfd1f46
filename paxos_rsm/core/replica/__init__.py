"""One member of a cluster: connects the protocol to the log on disk, the peers and the state machine.

Read ``loop`` first: it turns inputs into writes, messages and applied entries, in that order. ``replica`` is the
synchronous step that it runs. ``api`` is all that the services may use. ``snapshot_keeper`` and ``transfer`` take and
fetch snapshots.
"""
