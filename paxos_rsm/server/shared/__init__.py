"""The parts of the process behind a :class:`~paxos_rsm.SharedServer`. ``server/shared_process.py`` has the protocol.

::

    workers.py          the thread that accepts workers, and ends the server when they no longer need it
      connections.py    sends to the connected workers, from any thread
      forwarded_log.py  replaces ``sys.stderr``
      differences.py    compares a worker's settings and code with the server's
    messages.py         encodes and checks lines, for both sides
"""
