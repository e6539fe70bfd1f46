"""The test laboratory. Servers and clients never import it. ``paxos_rsm.testing`` is its public face.

::

    engine  the simulated event loop, machines, disks and links, with their faults
    sim     the protocol simulator: real replicas and simulated clients on the engine
    world   whole programs on the engine, with real servers and the real client library
    checks  the oracle and the reference models, which judge simulated runs
    local   clusters of real processes on this machine
    chaos   faults on such clusters

Read ``engine/loop.py`` first, then ``sim/simulation.py``.
"""
