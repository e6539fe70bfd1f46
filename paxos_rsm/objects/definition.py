"""Everything that a class of replicated objects declares: its state and its methods."""

import logging
import typing
from collections.abc import Iterable
from typing import Any

from paxos_rsm.objects.call_encoding import CurrentMethod
from paxos_rsm.objects.codec.annotations import attributes_of
from paxos_rsm.objects.codec.node import NotAgreed, TypeNode
from paxos_rsm.objects.codec.reader import TypeReader
from paxos_rsm.objects.idle_limits import idle_limits
from paxos_rsm.objects.leasing import END, RENEW
from paxos_rsm.objects.methods import METHOD, Marked, Method
from paxos_rsm.objects.packing import Packing
from paxos_rsm.objects.parameters import CallArguments
from paxos_rsm.objects.pitfalls import (
    constants_in_state,
    lost_methods,
    unsupported_declarations,
    wrong_wrapper,
)
from paxos_rsm.objects.retired import Retired
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.loans import lend_attributes
from paxos_rsm.objects.state.shapes import EventsShape, Shape, shape_of
from paxos_rsm.objects.watching import EventQuery

LEASE_FUNCTIONS = {RENEW: "_Replicated__renew_lease", END: "_Replicated__end_lease"}
"""Methods of Replicated. Their names are private, so that users' classes can use the plain ones."""

log = logging.getLogger(__name__)


class Definition:
    """The state, methods, events and packing that a replicated class declares. Clients and servers share it.

    Reading annotations is slow, so :func:`definition_of` does it once for each class. The result describes only this
    process's class. On a server, the subclass ``ObjectRules`` restricts it to what all servers have agreed on.
    """

    def __init__(self, cls: Any) -> None:
        """Reads the attributes, methods, events and packing of a class. Raises TypeError for an invalid declaration."""
        self.cls = cls
        self.name = cls.__name__
        self.objections: list[str] = []
        """See :meth:`object_to`."""
        declared = {name: getattr(cls, name) for name in dir(cls)}
        without_type = {name: None for name, value in declared.items() if isinstance(value, Events)}
        self.annotations = {
            name: _stored_type(f"{self.name}.{name}", annotation, declared.get(name))
            for name, annotation in sorted((without_type | attributes_of(cls)).items())
            if annotation not in (Packing, Retired)
        }
        """The declared type of each attribute, or of its events."""
        if "_journal" in self.annotations:
            raise TypeError(f"{self.name}._journal: Replicated uses this name; choose another one")
        retirements = [value for value in declared.values() if isinstance(value, Retired)]
        self.retired = {name for each in retirements for name in each.names}
        """The commands, attributes and fields that will be removed. The class may lack them already."""
        reader = TypeReader(cls, self.retired)
        self.nodes = {name: reader.read(each) for name, each in self.annotations.items()}
        self._use_shapes({name: self.shape_for(name, node) for name, node in self.nodes.items()})
        self.properties = {name: value for name, value in declared.items() if isinstance(value, property)}
        self.methods: dict[str, Method] = {}
        self.calls: dict[bytes, Method] = {}
        """The methods by the names in calls."""
        marks = {name: marked for name, value in declared.items() if (marked := getattr(value, METHOD, None))}
        method: Method
        for name, marked in marks.items():
            method = self.methods[name] = CurrentMethod(cls, name, marked, reader)
            other = self.calls.setdefault(method.sent_as.encode(), method)
            if other is not method:
                raise TypeError(
                    f"{self.name}.{other.name} and {self.name}.{name} both execute the calls of {method.sent_as}"
                )
        self.events = {
            name: EventQuery(cls, name, self.annotations[name], reader)
            for name, shape in self.shapes.items()
            if isinstance(shape, EventsShape)
        }
        """The queries for events, by attribute."""
        lease_versions = [method.since for method in self.methods.values() if method.grants_lease]
        functions = LEASE_FUNCTIONS if lease_versions else {}
        self.lease_commands = {
            name: CurrentMethod(cls, name, Marked(getattr(cls, function), True, since=min(lease_versions)))
            for name, function in functions.items()
        }
        """The commands that a program sends for its leases."""
        for method in (*self.events.values(), *self.lease_commands.values()):
            self.calls[method.sent_as.encode()] = method
        self.packing = _packing_of(cls, declared, self.shapes)
        self.version = max([self.packing.since, *(method.since for method in self.methods.values())])
        """The highest version in which a method or the packing is new or changed."""
        self._check_pitfalls()

    def shape_for(self, attribute: str, node: TypeNode) -> Shape:
        """Returns the shape that stores ``attribute`` with the type ``node``. Raises TypeError if it is unsupported."""
        return shape_of(node, f"{self.name}.{attribute}", getattr(self.cls, attribute, None))

    def _use_shapes(self, shapes: dict[str, Shape]) -> None:
        """Sets the shapes. If an attribute is itself a mutable record, makes the class decode it when it is read."""
        self.shapes = shapes
        """How the state is stored, by attribute."""
        self.has_records = any(shape.has_records for shape in shapes.values())
        """Whether the state contains mutable records."""
        if any(shape.has_records and not shape.is_collection for shape in shapes.values()):
            lend_attributes(self.cls)

    def for_all_servers(self, method: Method) -> Method:
        """Returns ``method`` with a call encoding that all servers know.

        Only the rules for old logs need to change it.
        """
        return method

    def timer_method(self, function: Any) -> Method:
        """Returns the Method for the function that a timer should call.

        Raises KeyError if the class has no such Method.
        """
        return self.method_of(function) or self.methods[function.__name__]

    def timer_call(self, method: Method, arguments: CallArguments, _journal: Journal) -> bytes:
        """Encodes the call of a timer."""
        return method.call(*arguments, for_timer=True)

    def method_for_timer(self, call: bytes) -> Method:
        """Returns the method that runs the call of a timer. Raises NotAgreed if this class cannot run it."""
        name, _, arguments = call.partition(b"\0")
        if name not in self.calls:
            raise NotAgreed(f"the class of this server has no command {self.name}.{name.decode()}")
        self.calls[name].check_timer(arguments, self.retired)
        return self.calls[name]

    def _check_pitfalls(self) -> None:
        """Reports declarations that work in plain Python but not on servers."""
        self.object_to(*lost_methods(self.cls))
        self.object_to(*unsupported_declarations(self.cls, self.nodes, self.methods.values()))
        self.object_to(*idle_limits(self.cls, self.annotations, self.nodes.values(), self.methods.values()))
        self.object_to(*getattr(self.cls, "_wrong_constants", tuple)())  # of a ready-made object
        for method in self.methods.values():
            if problem := wrong_wrapper(method):
                self.object_to(problem)
                method.decorated = None
        for warning in constants_in_state(self.cls, self.annotations):
            log.warning("%s", warning)

    def method_of(self, function: Any) -> Method | None:
        """Returns the command or query for a function of this class or of a base class, or None."""
        if method := self.methods.get(getattr(function, "__name__", "")):
            return method
        if marked := getattr(function, METHOD, None):  # the class has the function under another name
            return next((each for each in self.methods.values() if each.function is marked.function), None)
        return None

    def object_to(self, *problems: str) -> None:
        """Records and logs *objections*: mistakes in the class that earlier releases accepted.

        A server refuses a class with objections, unless its cluster already uses it (``MachineCode.refuse_new``).
        """
        for problem in problems:
            if problem not in self.objections:
                self.objections.append(problem)
                log.warning("%s", problem)


def _packing_of(cls: type, declared: dict[str, Any], attributes: Iterable[str]) -> Packing:
    """Returns the Packing that a class declares, or one that writes the default format. Raises TypeError."""
    packings = {name: value for name, value in declared.items() if isinstance(value, Packing)}
    if len(packings) > 1:
        raise TypeError(f"{cls.__name__} declares more than one Packing: {', '.join(packings)}")
    [(name, packing)] = packings.items() or [("packing", Packing(only_read=True))]
    packing.title = f"{cls.__name__}.{name}"
    if unknown := packing.computed.keys() - attributes:
        raise TypeError(f"{packing.title}: {min(unknown)} is not an attribute with a type")
    return packing


def _stored_type(title: str, annotation: Any, value: Any) -> Any:
    """Returns the type of an attribute's value, or of its events."""
    if not isinstance(value, Events) and Events not in (annotation, typing.get_origin(annotation)):
        return annotation
    if not typing.get_args(annotation) or not isinstance(value, Events):
        attribute = title.rpartition(".")[2]
        raise TypeError(f"{title}: declare events in the class, as `{attribute}: Events[TYPE] = Events()`")
    return typing.get_args(annotation)[0]


_DEFINITIONS: dict[type, Definition] = {}


def definition_of(cls: type) -> Definition:
    """Returns the definition of a class. Raises TypeError if it declares something that is not supported."""
    definition = _DEFINITIONS.get(cls)
    if definition is None:
        definition = _DEFINITIONS[cls] = Definition(cls)
    return definition
