"""The former path of ``cluster.overview``, which old pickles name; see ``old_pickles.py``."""

from paxos_rsm.client.cluster.overview import *  # noqa: F403
