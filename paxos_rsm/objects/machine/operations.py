"""The calls of ``paxos-rsm object``. DUMP is a query. The others run in the executor and have ordinary effects.

Their names begin with an underscore, so they are refused in a log without effects. A document is compressed and
sent in parts: a PART for each one but the last, and then LOAD. Only the leader collects them, outside the state. If the
leader changes meanwhile, the checksum of the compressed document is wrong, and the load fails.
"""

import zlib
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from typing import Any

from paxos_rsm.objects.codec.json_places import Unread, json_in
from paxos_rsm.objects.json_state import LEASES, TIMERS, TIMERS_MADE, state_from_json, stored
from paxos_rsm.objects.replicated import Replicated
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import Journal, Mutation
from paxos_rsm.objects.state.loans import store_loans
from paxos_rsm.objects.state.stack import retry_on_overflow

OPERATION = b"_object "
DUMP, PART, LOAD, DELETE = (OPERATION + name + b"\0" for name in (b"dump", b"part", b"load", b"delete"))
INDEX_BYTES = 4
UPLOAD_PART_BYTES = 256 * 1024


@dataclass(frozen=True)
class FolderDump:
    objects: dict[str, Unread]
    timers_made: int = 0


def load_calls(text: str) -> Iterator[bytes]:
    """Compresses a JSON dump, and yields the calls that upload it: any number of PART, and then one LOAD."""
    data = zlib.compress(text.encode())
    for index, at in enumerate(range(0, len(data), UPLOAD_PART_BYTES)):
        end = at + UPLOAD_PART_BYTES
        yield (PART if end < len(data) else LOAD) + index.to_bytes(INDEX_BYTES, "big") + data[at:end]


def collected(call: bytes, upload: list[bytes]) -> bytes:
    """Stores the piece of a dump that a PART or LOAD call carries in ``upload``. Returns the call for the executor.

    A PART is returned without its data, and a LOAD with the data of all pieces. Any other call is unchanged.
    """
    if not call.startswith((PART, LOAD)):
        return call
    data = call.partition(b"\0")[2]
    upload[int.from_bytes(data[:INDEX_BYTES], "big") :] = [data[INDEX_BYTES:]]
    return b"".join([LOAD, *upload]) if call.startswith(LOAD) else PART


def document_in(call: bytes) -> Any:
    """Returns the document of a collected LOAD. Raises ValueError."""
    try:
        return json_in(zlib.decompress(call.removeprefix(LOAD)).decode())
    except zlib.error:
        raise ValueError("a leader change or another load has interrupted the upload; try again") from None


def replace_state(replicated: Replicated, document: Any, agreed: Collection[str]) -> None:
    """Replaces the state of an object by a dump, so that the journal can undo it and record its effect.

    An attribute that is not ``agreed`` by all servers is set only if it differs. Timer IDs and the positions of events
    never go back, because programs may still hold them.
    """
    state = vars(replicated)
    journal: Journal = state["_journal"]
    definition = journal.definition
    journal.assign(journal, "checks_constraints", False)  # reading the dump has warned
    journal.loans.clear()  # the application may have read the object
    values = state_from_json(definition, document)
    values[TIMERS_MADE] = max(values[TIMERS_MADE], state[TIMERS_MADE])
    for timer in list(state[TIMERS]):
        Replicated.cancel(replicated, timer)
    for name, value in retry_on_overflow(stored, definition, values, journal).items():
        shape, current = definition.shapes[name], state[name]
        if name in (TIMERS, LEASES):  # a folder tracks its timers through this container
            current.clear()  # a server on which the object is quarantined, or is not, has other timers
            current.update(values[name])
        elif isinstance(value, Events) and value.position < current.position:
            continue
        elif name in agreed or shape.parts(value) != shape.parts(current):
            journal.record(state.__setitem__, name, current)
            journal.note(state, Mutation.SET, name, value)
            state[name] = value
    journal.armed += values[TIMERS]
    store_loans(state, definition.shapes)
    journal.checks_constraints = True
