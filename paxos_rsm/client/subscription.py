"""The former path of ``watches.subscription``, which old pickles name; see ``old_pickles.py``."""

from paxos_rsm.client.watches.subscription import *  # noqa: F403
