"""Only keeps the documented import path ``paxos_rsm.local.cluster``. The code is in ``paxos_rsm.lab.local``."""
