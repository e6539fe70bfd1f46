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

In the order of reading: ``replicated.py`` has the public names. ``annotations.py``, ``methods.py`` and
``definition.py`` read a class. ``shapes.py`` stores values, ``containers.py`` has the collections, and
``journal.py`` undoes their changes. ``events.py`` and ``watching.py`` have the events, ``leasing.py`` the
leases, ``folder.py`` many objects of a class, ``packing.py`` smaller snapshots, and ``stubs.py`` types for callers.
``forms.py`` compares the classes of different servers, with ``function_text.py``, ``narrowing.py`` and ``retired.py``.
``dialects.py`` hides how versions of Python differ.
``encodings.py`` has the types that msgspec does not know. ``determinism.py`` and ``lost_changes.py`` find mistakes in
the source of a class, ``given.py`` notices others when they happen, and ``advice.py`` marks messages for the logs.
``stack.py``, ``nesting.py``, ``accidents.py`` and ``caches.py`` keep the process out of results, with ``used_code.py``
and ``value_caches.py``, and so does ``decimals.py``. ``outer_variables.py`` warns of the caches that they cannot empty.
"""

try:
    from paxos_rsm.objects.events import Events
    from paxos_rsm.objects.folder import Folder
    from paxos_rsm.objects.leasing import Leased
    from paxos_rsm.objects.packing import Packing
    from paxos_rsm.objects.replicated import Replicated, Seconds, command, query
    from paxos_rsm.objects.retired import Retired
    from paxos_rsm.objects.stubs import AsyncStub
except ModuleNotFoundError as error:
    if error.name != "msgspec":
        raise
    from paxos_rsm.ground.missing_packages import remedy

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
