"""The whole state of an object as plain JSON (``paxos-rsm object dump`` and ``load``)."""

import logging
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from itertools import pairwise
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects.codec.elements import DictNode
from paxos_rsm.objects.codec.json_places import DumpNotes, Hidden, JsonPlace, Unread, WrongJson
from paxos_rsm.objects.codec.node import NotAgreed, TypeNode
from paxos_rsm.objects.codec.reader import TypeReader
from paxos_rsm.objects.codec.scalars import ScalarNode
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.methods import CALL_PREFIX
from paxos_rsm.objects.replicated import Scheduled, Seconds
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import EventsShape
from paxos_rsm.objects.state.stack import retry_on_overflow
from paxos_rsm.store.revision_jumps import is_jump

TIMERS, LEASES, TIMERS_MADE = BOOKKEEPING = "_timers", "_Replicated__leases", "_timers_made"

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class DumpedTimer:
    id: Annotated[int, Meta(ge=1)]
    method: str
    arguments: dict[str, Unread] | bytes
    """The arguments by name. They stay encoded if this class cannot reproduce them exactly."""
    after_s: Seconds | None = None
    at: Annotated[datetime, Meta(tz=True)] | None = None
    lease: int | None = None
    """For a lease, the number of its last renewal. None for a plain timer."""


@dataclass(frozen=True)
class Dump:
    state: dict[str, Unread]
    timers: list[DumpedTimer] = field(default_factory=list)
    timers_made: int = 0
    events: dict[str, Unread] = field(default_factory=dict)
    """The last events of each attribute, by position."""
    hidden: dict[str, Hidden] = field(default_factory=dict)


def document_as(cls: type, document: Any) -> Any:
    """Reads JSON as a dataclass that describes a dump. Raises WrongJson."""
    return _node_of(cls).from_json(document, JsonPlace("$"))


_node_of = cache(TypeReader().read)


def state_to_json(definition: Definition, replicated: Any) -> dict[str, Any]:
    """Returns the attributes, events and timers of an object as plain JSON. The object does not change."""
    state = vars(replicated)
    notes = DumpNotes()
    sections: dict[str, Any] = {"state": {}, "events": {}}
    loans = state["_journal"].loans
    lent_before = dict(loans)
    try:
        for name in _declared(definition):
            section, node = _section_and_type(definition, name)
            value = getattr(replicated, name)
            value = value.elements if section == "events" else value
            path, like = f"{section}.{name}", getattr(_initial(definition.cls), name, None)
            sections[section][name] = retry_on_overflow(node.to_json, value, JsonPlace(path, notes, like))
    finally:
        loans.clear()
        loans.update(lent_before)
    timers = [_timer_to_json(definition, timer, each, state[LEASES]) for timer, each in state[TIMERS].items()]
    sections |= {
        "timers": timers,
        "timers_made": state[TIMERS_MADE],
        "hidden": msgspec.to_builtins(notes.hidden),
    }
    return sections


def state_from_json(definition: Definition, document: Any) -> dict[str, Any]:
    """Returns a plain value for each attribute; absent ones get their initial value. Raises WrongJson."""
    dump = document_as(Dump, document)
    notes, values = DumpNotes(dump.hidden), _timers_from_json(definition, dump)
    names = _declared(definition)
    for section in ("state", "events"):
        valid = [name for name in names if _section_and_type(definition, name)[0] == section]
        for name, content in getattr(dump, section).items():
            path = f"{section}.{name[:100]}"
            if name not in valid:
                raise WrongJson(f"{path}: {definition.name} has no such attribute; it has {', '.join(valid)}")
            place = JsonPlace(path, notes, getattr(_initial(definition.cls), name, None), section == "state")
            values[name] = retry_on_overflow(_section_and_type(definition, name)[1].from_json, content, place)
            positions = list(values[name]) if section == "events" else []
            if positions and not _are_in_sequence(positions):
                raise WrongJson(f"{path}: the positions of events must be positive and consecutive")
    if notes.warnings:  # without the path and the message, which may contain user data
        attributes = sorted({re.split(r"[.[:]", each)[1] for each in notes.warnings})
        log.warning(
            "a dump of %s has values that violate a constraint, in %s", definition.name, ", ".join(attributes)
        )
    if unused := {path for path, each in notes.hidden.items() if each.unset is None} - notes.used:
        raise WrongJson(f"hidden: there is no value {min(unused)}; rename or remove that entry, too")
    if definition.shapes.keys() - values.keys():  # take absent attributes from a new object
        return state_from_json(definition, state_to_json(definition, definition.cls())) | values
    return values


def _are_in_sequence(positions: list[int]) -> bool:
    """Whether events could have these positions, which are consecutive except at a restore."""
    steps_fit = all(later == earlier + 1 or is_jump(earlier, later) for earlier, later in pairwise(positions))
    return positions[0] > 0 and steps_fit


def stored(definition: Definition, values: Mapping[str, Any], journal: Journal) -> dict[str, Any]:
    """Converts the result of :func:`state_from_json` to stored values. Call ``store_loans`` afterwards."""
    state = {}
    for name, shape in definition.shapes.items():
        if isinstance(shape, EventsShape):
            state[name] = shape.load((), journal)
            state[name].elements.update(values[name])
        else:
            state[name] = shape.store(values[name], journal)
    return state


@cache
def _initial(cls: type) -> Any:
    """Returns a cached new instance of ``cls``, or None if the constructor fails.

    Its collections supply the class, ``maxlen`` and default factory where a dump does not state them.
    """
    with suppress(Exception):
        return cls()
    return None


def _declared(definition: Definition) -> list[str]:
    """Returns the names of the stored attributes, without the internal ones for timers and leases."""
    return [name for name in definition.shapes if name not in BOOKKEEPING]


def _section_and_type(definition: Definition, name: str) -> tuple[str, TypeNode]:
    """Returns the section of a dump that holds an attribute, and the attribute's type there."""
    node = definition.nodes[name]
    return ("events", DictNode(dict, ScalarNode(int), node)) if name in definition.events else ("state", node)


def _timer_to_json(
    definition: Definition, timer: int, scheduled: Scheduled, leases: Mapping[int, int]
) -> Any:
    """Returns a timer as a DumpedTimer. Its arguments stay encoded unless their JSON reproduces the same call."""
    name, _, data = scheduled.call.partition(b"\0")
    arguments = msgspec.to_builtins(data)
    with suppress(Exception, NotAgreed):  # an unknown method, or a hook that fails
        method = definition.method_for_timer(scheduled.call)
        binding = method.binding
        given = method.arguments_in(data)
        values = binding.by_name(*given)
        plain = {key: binding.nodes[key].to_json(each, JsonPlace()) for key, each in values.items()}
        is_whole = data.startswith(CALL_PREFIX) or method.old.call(*given, for_timer=True) == scheduled.call
        call = definition.timer_call(method, binding.spread(values), Journal())
        if is_whole and _call_of(definition, name.decode(), plain, "") == call:
            arguments = plain
    due = scheduled.due
    when = {"after_s": due / 1000} if isinstance(due, int) else {"at": msgspec.to_builtins(due)}
    lease = {"lease": leases[timer]} if timer in leases else {}
    return {"id": timer, "method": name.decode(), "arguments": arguments} | when | lease


def _timers_from_json(definition: Definition, dump: Dump) -> dict[str, Any]:
    """Returns the three bookkeeping attributes of an object for the timers in a dump."""
    timers, leases = {}, {}
    for index, timer in enumerate(dump.timers):
        path = f"timers[{index}]"
        due = timer.at if timer.after_s is None else round(timer.after_s * 1000)
        if due is None or (timer.at and timer.after_s is not None) or timer.id in timers:
            raise WrongJson(f"{path}: a timer needs a unique id, and either after_s or at")
        timers[timer.id] = Scheduled(_call_of(definition, timer.method, timer.arguments, path), due)
        if timer.lease is not None:
            leases[timer.id] = timer.lease
    return {TIMERS: timers, LEASES: leases, TIMERS_MADE: max([dump.timers_made, *timers, *leases.values()])}


def _call_of(definition: Definition, name: str, arguments: Mapping[str, Any] | bytes, path: str) -> bytes:
    """Encodes the call of a dumped timer. Raises WrongJson, whose message begins with ``path``."""
    if isinstance(arguments, bytes):
        return name.encode() + b"\0" + arguments
    method = definition.calls.get(name.encode())
    if method is None or not method.is_command:
        raise WrongJson(f"{path}.method: {definition.name} has no command {name[:100]!r}")
    types = method.binding.nodes
    if unknown := arguments.keys() - types.keys():
        raise WrongJson(f"{path}.arguments.{min(unknown)[:100]}: {method.title} has no such parameter")
    place = JsonPlace(f"{path}.arguments.", DumpNotes())
    values = {key: types[key].from_json(each, place.at(key)) for key, each in arguments.items()}
    try:
        return definition.timer_call(method, method.binding.spread(values), Journal())
    except (TypeError, InvalidArgument) as error:
        raise WrongJson(f"{path}.arguments: {error}") from None
