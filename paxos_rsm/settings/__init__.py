"""The settings of a server: definitions, sources, and etcd's names for them. ``config`` merges the sources."""

from paxos_rsm.settings.definitions import ServerConfig, Tuning

__all__ = ["ServerConfig", "Tuning"]
