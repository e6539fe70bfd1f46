"""Versions of a service with a hand-written JSON dump, and their backups. ``Entry.note`` names an item."""

import json
from contextlib import closing

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.slot_log.datadir.backup_format import BackupHead, write_backup
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.support.till import ADD, AT, Entry, call_of, noticed, stubs

SAVED_AT_MS = 1_700_000_000_000


class Shelf(ServiceMachine, stubs.TillServicer):
    """Its ``load`` ignores unknown keys, as many libraries do."""

    FIELD = "reserved"

    def __init__(self):
        self.items = {}

    def Add(self, request, context):
        self.items[request.note] = self.items.get(request.note, 0) + request.cents
        return Entry(cents=self.items[request.note])

    def Get(self, request, context):
        return Entry(cents=self.items.get(request.note, 0))

    def dump(self):
        return json.dumps(
            {name: {self.FIELD: n} for name, n in self.items.items()}, ensure_ascii=False
        ).encode()

    def load(self, state):
        self.items = {name: item.get(self.FIELD, 0) for name, item in json.loads(state).items()}


class CarelessRename(Shelf):
    code_version = 2
    FIELD = "held"


class CarefulRename(CarelessRename):
    def load(self, state):
        self.items = {name: next(iter(item.values())) for name, item in json.loads(state).items()}


class MigratingRename(CarefulRename):
    oldest_compatible_version = 2


class FailingLoad(Shelf):
    def load(self, state):
        raise ValueError("bad price\n<0>\x1b[2J")


class DeclaredShelf(ServiceMachine, stubs.TillServicer):
    items: dict[str, int] = {}  # noqa: RUF012

    Add = Shelf.Add
    Get = Shelf.Get


def filled(cls=Shelf, **items):
    machine = noticed(cls(), time_ms=SAVED_AT_MS)
    for name, count in items.items():
        machine.apply(call_of(ADD, cents=count, note=name), AT)
    return machine


def write_backup_of(machine, path, saved_by=None):
    """Returns the path as text. ``saved_by`` replaces the name of the machine's class."""
    head = BackupHead(0, 1, 11, 17, 0, f"shop:{saved_by or type(machine).__name__}")
    path.write_bytes(b"")
    with closing(RealFiles().open(str(path))) as file:
        write_backup(file, head, machine.snapshot())
    return str(path)
