"""The settings of a server: definitions, sources, and etcd's names for them. ``config`` merges the sources.

Read ``definitions`` first: each field there becomes a flag, a variable and a row of the manual.
"""

from paxos_rsm.settings.definitions import ServerConfig, Tuning

__all__ = ["ServerConfig", "Tuning"]
