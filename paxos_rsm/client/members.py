"""The former path of ``cluster.members``, which old pickles name; see ``old_pickles.py``."""

from paxos_rsm.client.cluster.members import *  # noqa: F403
