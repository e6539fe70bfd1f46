"""What a command and a query do about the writes that the hooks report.

A write is *certain* if it changes its object, which may or may not be stored. It is *possible* if unknown code runs.
"""

import threading
from collections.abc import Iterator, MappingView, MutableMapping, MutableSequence, MutableSet, Sequence
from enum import Enum
from functools import cached_property
from typing import Any, TypeAlias

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.records import class_attributes
from paxos_rsm.services.write_checks import callees
from paxos_rsm.services.write_checks.search import attribute_with, is_field
from paxos_rsm.util.running import RUNNING

Site: TypeAlias = tuple[str, int, int, tuple[str, ...]]
"""The file, the line and the column of a write, and the attributes that lead from ``self`` to its object, if any."""

VIEWS = (MutableMapping, MutableSequence, MutableSet)
"""A library's container, such as a ChainMap, may pass its writes on to a stored one."""

commands: set["WriteWatch"] = set()
watches: set["WriteWatch"] = set()
"""The active watches of all threads: those of commands, and all. While these are empty, no hook is called."""
readers: set["WriteWatch"] = set()
"""Those that also check reads."""
_COUNTS = frozenset({int, float, str})
MADE_MAX = 10_000
"""Maximum number of new objects that a watch remembers."""


class _Local(threading.local):
    watch: "WriteWatch | None" = None


LOCAL = _Local()


def _members_of(cls: type, kind: Any) -> set[str]:
    return {name for name, member in class_attributes(cls).items() if isinstance(member, kind)}


class WriteWatch:
    """Knows which objects may belong to the state of one service. It refers to the service only while it is active."""

    def __init__(self, declaration: StateDeclaration) -> None:
        self._declaration = declaration
        self._classes = declaration.classes.by_class
        self._has_messages = any(issubclass(each, Message) for each in self._classes)
        self._caches = {cls: _members_of(cls, cached_property) for cls in self._classes}
        self._records = {cls for cls in self._classes if not issubclass(cls, Enum | Message)}
        self.service: Any = None
        self._made: dict[int, object] = {}
        """By ID, objects that this call has made. Only a write that is noted anyway can store one."""

    def note_made(self, value: object) -> None:
        if len(self._made) >= MADE_MAX:
            self._made.clear()
        self._made[id(value)] = value

    def may_be_state(self, value: object) -> bool:
        cls = type(value)
        if id(value) in self._made:
            return False
        if cls in self._records or value is self.service:
            return True
        if cls in MUTABLE_CONTAINERS:
            unsaved = self._declaration.unsaved
            return not unsaved or all(vars(self.service).get(name) is not value for name in unsaved)
        if cls in SCALAR_WRITERS:
            return False
        if isinstance(value, Message) or is_field(value):
            return self._has_messages and value is not RUNNING.request
        return isinstance(value, VIEWS)

    def leads_to_state(self, value: Any) -> bool:
        """Whether unknown code could write to the state through this value."""
        cls = type(value)
        if cls in SCALAR_WRITERS or isinstance(value, Enum | type):
            return False
        if cls in IMMUTABLE_CONTAINERS:
            return any(map(self.leads_to_state, value))
        if isinstance(value, Message) or is_field(value):
            return self.may_be_state(value)
        if cls in MUTABLE_CONTAINERS or cls in self._records or self.may_be_state(value):
            return True  # a new one may contain a stored one
        if not callees.is_library_class(cls):
            return True
        return callable(value) or isinstance(value, Iterator | MappingView)

    def is_saved(self, target: object, name: str) -> bool:
        """Whether an attribute of the service or of a record is state, and not a cache or a property."""
        if target is self.service:
            return name in self._declaration.attributes
        return name not in self._caches.get(type(target), ())

    def note_write(self, target: object, site: Site) -> None:
        """Precedes a certain write."""

    def note_possible_write(self, site: Site) -> None:
        """Precedes a possible write."""

    def note_new_key(self, target: Any, key: object, site: Site) -> None:
        """Precedes a read that adds a key."""


class CommandWatch(WriteWatch):
    """Learns whether a command may have written. It usually stops at the first write."""

    def __init__(self, declaration: StateDeclaration) -> None:
        super().__init__(declaration)
        self._site: Site | None = None
        """The first write of the latest command."""
        self._targets: list[object] | None = None
        self._checked_methods: set[object] = set()

    def begin(self, service: object, *, keeps_targets: bool) -> None:
        """With ``keeps_targets``, it watches the whole command, and :meth:`end` returns what that has written to."""
        self.service, self._site = service, None
        self._targets = [] if keeps_targets else None
        LOCAL.watch = self
        commands.add(self)
        readers.add(self)
        watches.add(self)

    def end(self) -> Sequence[object]:
        if self.service is not None:
            self._stop()
        targets = self._targets
        if targets is None:
            return ()
        self._targets = None
        return targets

    def _stop(self) -> None:
        self.service = LOCAL.watch = None
        self._made.clear()
        commands.discard(self)
        readers.discard(self)
        watches.discard(self)

    def note_write(self, target: object, site: Site) -> None:
        if (
            RUNNING.request is None
        ):  # the user's code has run beside the method, as in a filter of log records
            return
        if self._targets is None:
            self._site = site
            self._stop()
        else:
            self._site = self._site or site
            self._targets.append(target)

    def note_possible_write(self, site: Site) -> None:
        if RUNNING.request is None:
            return
        self._site = self._site or site
        if self._targets is None:
            self._stop()

    def note_new_key(self, target: Any, key: object, site: Site) -> None:
        self.note_write(target, site)

    def place_of_write(self, method: object) -> str:
        """Says where the latest command may first have written, or returns "". ``method`` is its function."""
        if self._site is not None:
            file_name, line, _, _ = self._site
            return f"line {line} of {file_name}" if line else file_name
        function = getattr(method, "__func__", None)
        if function is not None and function in self._checked_methods:
            return ""
        if not callees.is_checked(method):
            return "code without write checks"
        self._checked_methods.add(function)
        return ""

    def is_any_stored(self, service: object, targets: Sequence[object]) -> bool:
        """Unlike the place of a write, this is the same on every member."""
        if any(each is service for each in targets):
            return True
        return bool(targets) and attribute_with(self._declaration, service, targets) is not None


class QueryWrites(Exception):
    """Ends a query just before it changes a stored value."""


class QueryWatch(WriteWatch):
    """Refuses a query's certain writes to the state. Everything here is local to the member.

    Only a search tells whether an object that the query has not made itself is stored, such as a library's result. So
    a line that has once changed such an object is trusted from then on, unless its function takes that from the state.
    """

    def __init__(self, declaration: StateDeclaration, *, has_defaultdict: bool) -> None:
        super().__init__(declaration)
        self._checks_reads = has_defaultdict or self._has_messages
        self.refused: str | None = None
        """The attribute that the latest query has tried to change."""
        self._path = ""
        self._outer: WriteWatch | None = None
        self._trusted: set[tuple[str, Site]] = set()
        self._new_keys: list[tuple[Any, object]] = []
        self._properties = {
            name for cls in self._classes for name in _members_of(cls, property | cached_property)
        }

    def begin(self, service: object, path: str) -> None:
        self.service, self._path, self.refused = service, path, None
        self._outer, LOCAL.watch = LOCAL.watch, self
        watches.add(self)
        if self._checks_reads:
            readers.add(self)

    def end(self) -> None:
        LOCAL.watch, self._outer, self.service = self._outer, None, None
        watches.discard(self)
        readers.discard(self)
        self._made.clear()
        while self._new_keys:
            target, key = self._new_keys.pop()
            if key in target and self._is_untouched(target[key]):
                del target[key]

    def _is_untouched(self, default: object) -> bool:
        """A query cannot have filled a stored value. So a filled one is in a cache, which must keep it."""
        if isinstance(default, Message):
            return not default.ListFields()
        return type(default) not in MUTABLE_CONTAINERS | _COUNTS or not default

    def note_write(self, target: object, site: Site) -> None:
        if target is self.service or (self._path, site) in self._trusted:
            return  # the query check takes an assignment to `self` back
        attribute = attribute_with(self._declaration, self.service, [target])
        if attribute is not None:
            self.refused = attribute
            raise QueryWrites(f"a query must not change a value in self.{attribute}. Change a copy")
        self.note_made(target)
        if not self._is_taken_from_state(site):
            self._trusted.add((self._path, site))

    def note_new_key(self, target: Any, key: object, site: Site) -> None:
        self._new_keys.append((target, key))

    def _is_taken_from_state(self, site: Site) -> bool:
        _, _, _, names = site
        return (
            bool(names)
            and names[0] in self._declaration.attributes
            and self._properties.isdisjoint(names[1:])
        )
