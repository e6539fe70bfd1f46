"""Subclasses of the recipes, as users write them."""

from paxos_rsm.recipes import Queue, Semaphore


class Printers(Semaphore):
    LIMIT = 2


class Jobs(Queue[str]):
    """Jobs that are texts."""
