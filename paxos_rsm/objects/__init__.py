"""Objects that all servers keep in the same state: a class with typed methods, without any encoding.

::

    class Counter(Replicated):
        total: int = 0

        @command
        def add(self, amount: int) -> int:
            self.total += amount
            return self.total

    counter = client.object(Counter)
    await counter.call(Counter.add, 5)

Read ``replicated`` first: it has the public names. ``methods`` and ``definition`` read a class, and ``remote`` calls an
object. ``codec`` encodes values, ``state`` stores the attributes, and ``machine`` runs a class on a server. ``hosting``
connects that to the replica. ``machine/replay`` and ``old_encoding`` read the logs and snapshots of earlier releases.

These terms are used throughout the package:

- An *effect* is the changes and the answer of one command. The leader computes it, and all servers apply it.
- A *form* is the types and constants of a class. The log decides which form all servers use.
- A *record* is a value with named fields, such as a dataclass or a pydantic model.
- A *type node* converts the values of one declared type to *content*, the plain data that MessagePack encodes.
- A *shape* stores the values of one declared type in an object's state.
- The *journal* records how to undo the running command.
"""

try:
    from paxos_rsm.objects.folder import Folder
    from paxos_rsm.objects.leasing import Leased
    from paxos_rsm.objects.packing import Packing
    from paxos_rsm.objects.replicated import Replicated, Seconds, command, query
    from paxos_rsm.objects.retired import Retired
    from paxos_rsm.objects.state.events import Events
    from paxos_rsm.objects.stubs import AsyncStub
except ModuleNotFoundError as error:
    if error.name != "msgspec":
        raise
    from paxos_rsm.util.missing_packages import remedy

    raise ModuleNotFoundError(
        f"replicated objects need the package `msgspec`: {remedy('objects')}", name=error.name
    ) from None

__all__ = [
    "AsyncStub",
    "Events",
    "Folder",
    "Leased",
    "Packing",
    "Replicated",
    "Retired",
    "Seconds",
    "command",
    "query",
]
