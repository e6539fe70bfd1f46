"""The former path of ``kv.txn``, which old pickles name; see ``old_pickles.py``."""

from paxos_rsm.client.kv.txn import *  # noqa: F403
