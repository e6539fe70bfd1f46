"""Stores with the object ``shelf`` and the folder ``shelves/``."""

import msgspec

from paxos_rsm.objects import Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.object_folder import ObjectFolder
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.with_objects import StoreWithObjects
from paxos_rsm.store.codec import KvCodec, encode_command
from paxos_rsm.store.machine.types import Txn
from tests.unit.objects.rounds import forms_begun


class Shelf(Replicated):
    count: int = 0
    rows: dict[str, list[int]]

    @command
    def add(self, row: str) -> int:
        self.count += 1
        self.rows.setdefault(row, []).append(self.count)
        return self.count

    @command
    def add_later(self, row: str) -> None:
        self.after(1, self.add, row)

    @command(raises=KeyError)
    def drop(self, row: str) -> None:
        del self.rows[row]

    @query
    def total(self) -> int:
        return self.count


def empty_store(cls=Shelf):
    return StoreWithObjects(KvCodec(), {"shelf": ObjectMachine(cls()), "shelves/": ObjectFolder(cls())})


def new_store():
    return forms_begun(empty_store())


def restarted(store, cls=Shelf):
    started = empty_store(cls)
    started.restore(store.snapshot())
    return started


def addressed(name, call):
    return b"\0%s\0%s" % (name.encode(), call)


def request(name, method, *arguments):
    return addressed(name, definition_of(Shelf).methods[method].call(arguments, {}))


def result(answer):
    """Decodes the answer of a method that returns a number."""
    return definition_of(Shelf).methods["add"].result(answer)


def transaction(calls, *writes):
    return b"\0\0" + msgspec.msgpack.encode((encode_command(Txn(success=writes)), calls))
