"""The first release documented this import path. ``paxos_rsm.testing`` has the same names."""

from paxos_rsm.lab.local.cluster import LocalCluster, LocalClusterError, LocalServer

__all__ = ["LocalCluster", "LocalClusterError", "LocalServer"]
