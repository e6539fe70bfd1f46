"""Commands of the test laboratory: ``cluster``, ``demo``, ``sim``, ``chaos``, ``check`` and ``bench``.

They are the only commands that import ``paxos_rsm.lab``. Read ``demo`` first.
"""
