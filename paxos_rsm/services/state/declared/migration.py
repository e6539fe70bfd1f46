"""Converts the dump of an older version into a dump of this code.

1. The dump is read without the old classes, which may be gone. Each instance becomes a SavedRecord.
2. The user's migrations change that state, in the order of their versions. Each is a function, or has new names.
3. The result is written. Each SavedRecord is checked against its new class, gets the defaults of its new fields, and
   becomes an instance. An instance that a migration has built is checked too.

Nothing is dropped or guessed. A default fills only a field that the dump lacked, so a migration that forgets a field is
refused, and does not reset it.

A value must fit its annotation if that is new or changed, or if a migration has built the instance. But the earlier
code has run with whatever it stored, so an unchanged field may keep any misfit that the dump has in that field.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.calls_type import methods_in
from paxos_rsm.services.state.declared.classes import StateClasses, TypeHint
from paxos_rsm.services.state.declared.defaults import MissingFields
from paxos_rsm.services.state.declared.document import TAG, Node, StateDocument, encode_document, json_text
from paxos_rsm.services.state.declared.enum_values import stores_enum_values
from paxos_rsm.services.state.declared.fit import Misfits
from paxos_rsm.services.state.declared.message_builder import LEFT_OVER, MISSING, MessageBuilder
from paxos_rsm.services.state.declared.problems import MIGRATION_GUIDE, Unsavable, quoted
from paxos_rsm.services.state.declared.reader import NodeReader
from paxos_rsm.services.state.declared.records import (
    EXTRA,
    UNSET,
    EnumClass,
    MessageClass,
    ModelClass,
    RecordClass,
    TextClass,
)
from paxos_rsm.services.state.declared.renames import NewNames, Renames
from paxos_rsm.services.state.declared.saved_record import SavedRecord
from paxos_rsm.services.state.declared.shape import KIND, SERVICE, Shape
from paxos_rsm.services.state.declared.writer import StateWriter
from paxos_rsm.util.structs import record

MigrationFunction = Callable[[Any], dict[str, Any]]
Migration = MigrationFunction | NewNames
_IMMUTABLE_KINDS = ("frozen object", "frozen model", "tuple", "enum", "text")


def convert(
    old: StateDocument | bytes,
    migrations: Sequence[tuple[int, Migration]],
    classes: StateClasses,
    service: RecordClass,
) -> bytes:
    """Returns the new dump. ``old`` is bytes if a hand-written ``dump`` wrote it, and then there must be a migration.

    Raises Unloadable for a damaged dump, Unsavable if the result does not fit, and MachineFailed if a migration fails.
    """
    state: Any
    reader = _SavedStateReader(classes, {} if isinstance(old, bytes) else old.shape)
    if isinstance(old, bytes):
        state = old
        writer = MigratedWriter(classes, old=None)
        saved_names: Collection[str] = ()
        methods = []
    else:
        # A migration finds each method, whether or not a call is pending at this moment.
        state = {name: {} for name in methods_in(old.shape)} | reader.read_state(old)
        renames = Renames(each for _, each in migrations if not callable(each))
        writer = MigratedWriter(classes, replace(old, shape=renames.shape(old.shape)), renames)
        saved_names = renames.names(SERVICE, old.state)
        methods = renames.names(SERVICE, methods_in(old.shape))
    for version, migration in migrations:
        if callable(migration):
            state = _run(migration, version, state)
        else:
            reader.rename(Renames([migration]), state)
    for name in methods:
        if state.get(name) == {}:
            del state[name]
            saved_names = set(saved_names) - {name}
    try:
        attributes = writer.completed_fields(service, state, saved_names)
    except Unsavable as error:
        raise error.inside(SERVICE) from None
    for name in attributes.keys() & methods_in(classes.shape):
        # Entries change in place, so two calls must not share one, as after `state["b"] = state["a"]`.
        attributes[name] = {key: dict(entry) for key, entry in attributes[name].items()}
    return encode_document(writer.write(attributes))


def _run(migration: MigrationFunction, version: int, state: Any) -> dict[str, Any]:
    advice = f"The stored state is unchanged. Correct the migration, or go back to the earlier code {MIGRATION_GUIDE}"
    try:
        result = migration(state)
    except Exception as error:
        raise MachineFailed(
            f"the migration to version {version} raised {type(error).__name__}: {error}. {advice}"
        ) from error
    if type(result) is not dict:
        raise MachineFailed(
            f"the migration to version {version} must return a dict of the attributes, but returned "
            f"{type(result).__name__}. {advice}"
        )
    return result


class _LostFactory:
    """The factory of a defaultdict, if the code no longer has that class. The writer refuses it."""

    def __call__(self) -> None:
        raise KeyError("the class of this defaultdict's values is gone")


class _SavedStateReader(NodeReader):
    """Gives each instance as a SavedRecord.

    A member of an enum is real if it still exists. Otherwise a comparison with it would silently be false. So is
    a value that was saved as its text, such as a path.
    """

    def __init__(self, classes: StateClasses, old_shape: Shape) -> None:
        super().__init__()
        self._records = classes.by_name
        self._old_shape = old_shape
        self.instances: list[SavedRecord] = []
        """All that it has read."""

    def rename(self, renames: Renames, attributes: dict[str, Any]) -> None:
        renames.apply(SERVICE, attributes)
        for each in self.instances:
            renames.apply(str(each.get(TAG)), each)

    def _create_record(self, node: Node) -> Any:
        kind = self._old_shape.get(node[TAG], {}).get(KIND)
        return SavedRecord(node, is_immutable=kind in _IMMUTABLE_KINDS)

    def _fill_record(self, empty: Any, node: Node) -> Any:
        self.instances.append(empty)
        empty.update(self._read_fields(node))
        record = self._records.get(node[TAG])
        if type(record) is EnumClass:
            member = _surviving_member(record, empty, self._old_shape)
            if member is not None:
                return member
        if type(record) is TextClass and self._old_shape.get(record.name, {}).get(KIND) == record.kind:
            return record.fill(None, self._read_fields(node))
        return empty

    def _record_factory(self, name: str) -> Any:
        return self._records[name].cls if name in self._records else _LostFactory()


def _misfits_in_dump(
    classes: StateClasses, old: StateDocument, renames: Renames
) -> set[tuple[str, str, str]]:
    """Returns the class, the field and the description of each misfit that the earlier code has stored.

    It reads the dump again, because the migrations have changed the first copy in place.
    """
    reader = _SavedStateReader(classes, old.shape)
    owners = [(SERVICE, reader.read_state(old))]
    owners.extend((each[TAG], each) for each in reader.instances)
    found = set()
    misfits = Misfits(classes)
    for class_name, fields in owners:
        hints = classes.hints.get(class_name, {})
        for old_name, name in renames.pairs(class_name, fields):
            if name in hints:
                for problem in misfits.of(fields[old_name], hints[name], is_strict=True):
                    found.add((class_name, name, problem))
    return found


def _surviving_member(record: EnumClass, saved: SavedRecord, old_shape: Shape) -> Any:
    """Returns the member that a saved one stands for, or None. A number counts only if its flags mean the same."""
    if saved.keys() != {TAG, "value"}:
        return None
    value = saved["value"]
    if type(value) is int and value == saved.node.get("value"):
        members = record.members()
        for name, text in old_shape.get(saved.node[TAG], {}).items():
            bits = text.removeprefix("flag ")
            if not bits.isdecimal() or bits == "0":
                continue
            is_set = value & int(bits) == int(bits)
            if is_set and members.get(name) != text:
                return None
    return record.member(value)


@record
class _FieldCheck:
    """How the values of one field are compared with its annotation."""

    hint: TypeHint
    is_changed: bool
    is_strict: bool
    is_needed: bool
    """A lenient comparison finds nothing unless the annotation names a class of the state."""


class MigratedWriter(StateWriter):
    """Writes what the migrations have returned, with one instance for each SavedRecord.

    The fields of such an instance may still be SavedRecords. It is only written, so no code of its class sees them.
    """

    def __init__(
        self, classes: StateClasses, old: StateDocument | None, renames: Renames | None = None
    ) -> None:
        """The shape of ``old`` already has the new names, and its nodes do not."""
        super().__init__(classes)
        self._renames = renames or Renames(())
        self._old = old
        self._old_shape: Shape = {} if old is None else old.shape
        self._missing = MissingFields(classes, self._old_shape)
        self._misfits = Misfits(classes)
        self._checks: dict[tuple[str, bool], dict[str, _FieldCheck]] = {}
        self._checked: set[int] = set()
        """The ``id`` of each instance that stands for a SavedRecord. A migration or a default has built all others."""
        self._instances: dict[int, Any] = {}
        """By the ``id`` of a SavedRecord. Defaults are drawn only once, although a state is written in passes."""
        self._replaced: list[Any] = []
        """The messages that were built alone before they turned out to be a part of another."""

    def write(self, attributes: dict[str, Any]) -> StateDocument:
        document = super().write(attributes)
        if self._replaced:
            return super().write(attributes)
        return document

    def members_of(self, values: Iterable[Any]) -> Iterable[Any]:
        """A new field's default may be ``logged.uuid4``, so all processes must visit the members in one order."""
        return sorted(values, key=_sort_text)

    def check_fields(self, record: RecordClass, value: object, fields: dict[str, Any]) -> None:
        if id(value) in self._checked:
            return
        for name, check in self._checks_of(record, is_built=True).items():
            if name in fields:
                self._check_fit(record, name, fields[name], check)

    def _checks_of(self, record: RecordClass, is_built: bool) -> dict[str, _FieldCheck]:
        """Returns one for each declared field, in their order."""
        key = (record.name, is_built)
        if key not in self._checks:
            hints = self.classes.hints[record.name]
            self._checks[key] = {name: self._new_check(record, name, is_built) for name in hints}
        return self._checks[key]

    def _new_check(self, record: RecordClass, name: str, is_built: bool) -> _FieldCheck:
        hint = self.classes.hints[record.name][name]
        is_changed = self._old_shape.get(record.name, {}).get(name) != hint.text
        must_fit = is_changed or is_built or hint.holds_calls
        is_strict = must_fit and not stores_enum_values(record.cls, hint)
        names_record = any(cls in self.classes.by_class for cls in hint.classes())
        return _FieldCheck(hint, is_changed, is_strict, is_needed=is_strict or names_record)

    def _check_fit(self, record: RecordClass, name: str, value: object, check: _FieldCheck) -> None:
        for problem in self._misfits.of(value, check.hint, check.is_strict):
            if check.is_changed or (record.name, name, problem) not in self._stored_misfits:
                raise Unsavable(f"is declared as {check.hint.text}, but has {problem}").inside(f".{name}")

    @cached_property
    def _stored_misfits(self) -> set[tuple[str, str, str]]:
        return set() if self._old is None else _misfits_in_dump(self.classes, self._old, self._renames)

    def replacement(self, value: object) -> object:
        if type(value) is not SavedRecord:
            return super().replacement(value)
        key = id(value)
        if key not in self._instances:
            self._instances[key] = self._instance(value)
        return self._instances[key]

    def _instance(self, saved: SavedRecord) -> Any:
        name = saved.get(TAG)
        if type(name) is not str or name not in self.classes.by_name:
            raise Unsavable(f"is a {quoted(name)}, which this code lacks")
        record = self.classes.by_name[name]
        if isinstance(record, MessageClass):
            message = record.create_empty()
            MessageBuilder(self._note_message).fill(message, saved)
            return message
        if isinstance(record, EnumClass):
            member = _surviving_member(record, saved, self._old_shape)
            if member is None:
                raise Unsavable(
                    f"is the {name} {quoted(saved.get('value'))}, which this code lacks or changes"
                )
            return member
        if isinstance(record, TextClass):
            raise Unsavable(
                f"has the fields of a {name}, which this code saves as text. Call that class instead"
            )
        fields = saved.copy()
        del fields[TAG]
        has_other_class = name != saved.node[TAG]
        saved_names: Collection[str] = saved.node
        if name in self._renames.by_class:
            saved_names = self._renames.names(name, saved_names)
        fields = self.completed_fields(record, fields, saved_names, is_built=has_other_class)
        instance = record.fill(record.create_empty(), fields)
        self._checked.add(id(instance))
        return instance

    def _note_message(self, saved: SavedRecord, message: object) -> None:
        if id(saved) in self._instances:
            self._replaced.append(self._instances[id(saved)])
        self._instances[id(saved)] = message

    def completed_fields(
        self, record: RecordClass, given: dict[str, Any], saved_names: Collection[str], is_built: bool = False
    ) -> dict[str, Any]:
        """Returns the fields in their declared order. ``saved_names`` are those that the dump had."""
        fields = {}
        defaulted = []
        for name, check in self._checks_of(record, is_built).items():
            if name in given:
                fields[name] = given[name]
                if check.is_needed:
                    self._check_fit(record, name, given[name], check)
                continue
            if name in saved_names:
                raise Unsavable(MISSING).inside(f".{name}")
            default = self._missing.default_of(record, name)
            if default is not None:
                fields[name] = default()
                defaulted.append(name)

        if len(fields) < len(given) + len(defaulted):
            self._add_undeclared(record, given, fields)
        if type(record) is ModelClass:
            unset = given.get(UNSET, [])
            if type(unset) is not list:
                raise Unsavable("must be a list of names").inside(f".{UNSET}")
            fields[UNSET] = unset + defaulted
            _refuse_hidden_extras(record, fields.get(EXTRA, {}))
        return fields

    def _add_undeclared(self, record: RecordClass, given: dict[str, Any], fields: dict[str, Any]) -> None:
        old_types = self._old_shape.get(record.name, {})
        for name, each in given.items():
            if name in fields or name == UNSET:
                continue
            if not _takes_undeclared(record, name) or name in old_types:
                raise Unsavable(LEFT_OVER).inside(f".{name}")
            fields[name] = each


def _refuse_hidden_extras(record: RecordClass, extra: object) -> None:
    if type(extra) is not dict:
        raise Unsavable("must be a dict").inside(f".{EXTRA}")
    for name in extra:
        if name in record.field_names:
            raise Unsavable(f"would hide the saved value of that name in {EXTRA}").inside(f".{name}")


def _sort_text(member: Any) -> str:
    """Describes a member of a set in a way that does not depend on the hash seed."""
    if type(member) is SavedRecord:
        return json_text(member.node)
    if type(member) is tuple:
        return ",".join(map(_sort_text, member))
    if type(member) is frozenset:
        return ",".join(sorted(map(_sort_text, member)))
    return repr(member)


def _takes_undeclared(record: RecordClass, name: object) -> bool:
    if isinstance(record, ModelClass):
        return name == EXTRA and record.allows_extra
    return record.is_open and type(name) is str
