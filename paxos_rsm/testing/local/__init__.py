"""Clusters on this machine, for ``paxos-rsm cluster``, the demo, benchmarks, chaos and the fixtures for pytest.

Read ``cluster`` first: it runs server processes. ``in_process`` runs servers in the caller's event loop. ``links``,
``disks`` and ``shim`` inject faults into real processes.
"""
