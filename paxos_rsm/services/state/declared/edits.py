"""Plans and makes an administrator's change to a state. It is checked like the result of a migration.

An edit never puts a copy in the place of a mutable object, because other parts of the state may refer to that object.
So records and containers change in place, and a new immutable record gets the very objects that the old one had.
"""

from collections import defaultdict, deque
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from google.protobuf.message import Message

from paxos_rsm.services.state.declared.built_in import (
    IMMUTABLE_CONTAINERS,
    MAPPINGS,
    MUTABLE_CONTAINERS,
    SCALAR_WRITERS,
)
from paxos_rsm.services.state.declared.classes import TypeHint
from paxos_rsm.services.state.declared.document import ID, TAG, json_text, unescaped
from paxos_rsm.services.state.declared.edit_values import item_hint
from paxos_rsm.services.state.declared.fit import Misfits
from paxos_rsm.services.state.declared.places import ABSENT, Places, StatePlace, field_of, is_container_field
from paxos_rsm.services.state.declared.problems import Unloadable, Unsavable, quoted
from paxos_rsm.services.state.declared.records import UNSET, EnumClass, RecordClass, TextClass


class Change(NamedTuple):
    place: StatePlace
    new: Any
    """ABSENT deletes the item."""
    fields: tuple["Change", ...] = ()
    """If ``new`` is a rebuilt immutable record, how it differs from the old one."""


class StateEditor:
    """Only :meth:`commit` and :meth:`drop_caches` change anything. The other methods raise Unsavable."""

    def __init__(self, places: Places) -> None:
        self._places = places

    # ---- planning --------------------------------------------------------------------------------------------

    def plan_deletion(self, place: StatePlace) -> list[Change]:
        if place.value is ABSENT:
            raise place.refusal("does not exist")
        if type(place.owner) in IMMUTABLE_CONTAINERS:
            raise _only_as_a_whole(place)
        if type(place.owner) not in MUTABLE_CONTAINERS and not is_container_field(place.owner):
            raise place.refusal("is no item of a dict, a list or a set, so it can only be set")
        if place.key in self._places.container_hint(place.parent).required_keys:
            raise place.refusal("is a required key")
        return [Change(place, ABSENT)]

    def plan(self, place: StatePlace, node: Any) -> list[Change]:
        """Returns the changes that give a place this value. A record or a TypedDict keeps the omitted fields."""
        if type(place.owner) is set:
            raise place.refusal(f"can only be deleted. To add a member, set {place.parent.text} as a whole")
        changes = self._plan(place, node)
        if any(map(self._needs_new_owner, changes)):
            raise _only_as_a_whole(place)
        return changes

    def _plan(self, place: StatePlace, node: Any) -> list[Change]:
        places, record = self._places, self._places.record_of(place.value)
        old_node = places.node_of(place.value)
        if old_node is not ABSENT and json_text(node) == json_text(old_node):
            return []
        if isinstance(record, EnumClass | TextClass):
            record = None
        if record is not None and type(node) is dict and node.get(TAG, record.name) == record.name:
            return self._plan_record(place, record, node)
        if type(node) is dict and TAG not in node and _is_typed_dict(place):
            return self._plan_fields(place, node)
        try:
            new = self._new_value(place, node)
        except (Unloadable, Unsavable) as error:
            reason = str(error).strip().replace("it is damaged", "it is malformed")
            raise place.refusal(f"cannot take this value: {reason}") from None
        change = Change(place, new)
        self.check_fit(change, Misfits(places.declaration.classes))
        if is_container_field(new) and new == place.value:
            return []
        self._check_place(change)
        return [change]

    def _plan_record(self, place: StatePlace, record: RecordClass, node: dict[str, Any]) -> list[Change]:
        changes = self._plan_fields(place, node)
        replaced = tuple(filter(self._needs_new_owner, changes))
        if not replaced:
            return changes
        fields = _with_fields(record.fields_of(place.value), {each.place.key: each.new for each in replaced})
        rebuilt = Change(place, record.fill(record.create_empty(), fields), replaced)
        return [each for each in changes if not self._needs_new_owner(each)] + [rebuilt]

    def _needs_new_owner(self, change: Change) -> bool:
        return not _is_refilled(change.place.value, change.new) and not self._places.is_mutable(
            change.place.owner
        )

    def _plan_fields(self, place: StatePlace, node: dict[str, Any]) -> list[Change]:
        names = [name for name in node if name not in (TAG, ID, UNSET)]
        for name in names:
            if name.startswith("$") and not name.startswith("$$"):
                raise place.refusal(f"has no field {quoted(name)}. Name only the fields to change")
        changes = []
        for name in names:
            changes += self._plan(self._places.inside(place, unescaped(name)), node[name])
        if isinstance(place.value, Message):
            self._new_message(place.value, {name: node[name] for name in names})  # refuses two of a oneof
        return changes

    def _new_value(self, place: StatePlace, node: Any) -> Any:
        owner = place.owner
        if not isinstance(owner, Message):
            return self._places.values.value(node, place.hint, place.value)
        oneof = owner.DESCRIPTOR.fields_by_name[place.key].containing_oneof
        rival = None if oneof is None else owner.WhichOneof(oneof.name)
        if rival not in (None, place.key):
            raise Unsavable(f"it would replace {rival}, which is in the same oneof. Set that to null first")
        return field_of(self._new_message(owner, {place.key: node}), place.key)

    def _new_message(self, like: Message, fields: dict[str, Any]) -> Any:
        return self._places.values.value(fields, TypeHint("", type(like)))

    def check_fit(self, change: Change, misfits: Misfits) -> None:
        """Compares a new value, its key and the fields of its records with their annotations."""
        for what, value, hint in self._annotated_parts(change):
            for problem in misfits.of(value, hint, is_strict=True):
                advice = "" if hint.choices else self._places.values.advice(hint)
                raise Unsavable(f"is declared as {hint.text}, but would have {problem}{advice}").inside(what)

    def _annotated_parts(self, change: Change) -> Iterator[tuple[str, Any, TypeHint]]:
        places, place, new = self._places, change.place, change.new
        if new is ABSENT or isinstance(place.owner, Message):
            return
        yield place.text, new, place.hint
        if place.value is ABSENT and type(place.owner) in MAPPINGS:
            hint = places.container_hint(place.parent)
            is_undeclared = hint.keys is not None and place.key not in hint.keys
            if is_undeclared or any(map(places.is_mutable, places.parts(place.key))):
                raise place.parent.refusal(f"cannot have the key {quoted(place.key)}")
            yield f"a key of {place.parent.text}", place.key, item_hint(hint, 0)
        for part in places.parts((new, place.key)):
            record = places.record_of(part)
            if record is None or record.is_open or isinstance(part, Message):
                continue
            hints = places.values.hints_of(record)
            fields = {name: each for name, each in places.items(part) if not name.startswith("$")}
            if fields.keys() != hints.keys() and not isinstance(record, EnumClass | TextClass):
                raise place.refusal(f"needs a {record.name} with exactly the fields {', '.join(hints)}")
            yield from ((f"{record.name}.{name}", fields[name], hint) for name, hint in hints.items())

    def _check_place(self, change: Change) -> None:
        place, new = change.place, change.new
        old, is_refilled = place.value, _is_refilled(place.value, new)
        if self._holds_objects(new) and self._holds_objects(old):
            raise place.refusal("contains objects that other fields may share. Give the path of one item")
        if is_refilled and type(old) is deque and old.maxlen is not None and len(new) > old.maxlen:
            raise place.refusal(f"holds at most {old.maxlen} items")

    def _holds_objects(self, value: object) -> bool:
        return any(map(self._places.is_mutable, islice(self._places.parts(value), 1, None)))

    # ---- changing --------------------------------------------------------------------------------------------

    def commit(self, changes: list[Change]) -> None:
        for place, new, _ in changes:
            owner, key, record = place.owner, place.key, self._places.record_of(place.owner)
            if new is ABSENT:
                delete_item(owner, key)
            elif isinstance(owner, Message):
                _set_field(owner, key, new)
            elif _is_refilled(place.value, new):
                _refill(place.value, new)
            elif owner is self._places.service:
                vars(owner)[key] = new
            elif record is None:
                owner[key] = new
            else:
                record.fill(owner, _with_fields(record.fields_of(owner), {key: new}))

    def drop_caches(self) -> None:
        """Drops each ``cached_property``, as a load does. It walks the state only if one of its classes has any."""
        places = self._places
        has_caches = any(each.caches for each in places.declaration.classes.by_class.values())
        for part in places.parts(places.service) if has_caches else [places.service]:
            record = None if type(part) in SCALAR_WRITERS else places.record_of(part)
            for name in () if record is None else record.caches:
                getattr(part, "__dict__", {}).pop(name, None)


def delete_item(container: Any, key: Any) -> None:
    if type(container) is set:
        container.discard(key)
    else:
        del container[key]


def _only_as_a_whole(place: StatePlace) -> Unsavable:
    return place.refusal(f"cannot change alone. Set {place.parent.text} as a whole")


def _is_typed_dict(place: StatePlace) -> bool:
    """False if the annotation allows several kinds of dict, because the new value may be of another one."""
    hints = [each for each in place.hint.alternatives() if each.cls is dict]
    return type(place.value) is dict and len(hints) == 1 and hints[0].keys is not None


def _with_fields(old: dict[str, Any], new: dict[str, Any]) -> dict[str, Any]:
    """A pydantic model also notes that the new fields are set."""
    fields = old | new
    if UNSET in old:
        fields[UNSET] = [name for name in old[UNSET] if name not in new]
    return fields


def _is_refilled(old: object, new: object) -> bool:
    return type(new) in MUTABLE_CONTAINERS and type(old) in MUTABLE_CONTAINERS and isinstance(old, type(new))


def _refill(old: Any, new: Any) -> None:
    old.clear()
    if type(old) in (list, deque, bytearray):
        old.extend(new)
    else:
        old.update(new)
    if type(new) is defaultdict:
        old.default_factory = new.default_factory


def _set_field(message: Any, name: str, new: Any) -> None:
    if field_of(message, name) is not None:
        message.ClearField(name)
    if isinstance(new, Message):
        getattr(message, name).SetInParent()
    if isinstance(new, Message) or is_container_field(new):
        getattr(message, name).MergeFrom(new)
    elif new is not None:
        setattr(message, name, new)
