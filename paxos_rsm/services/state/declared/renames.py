"""Applies the migrations that are a dict, such as ``{"Job.command": "script", "Job.limit": None}``.

New names alone are applied while the dump is parsed, which costs a small part of a load. A dropped field may have the
content of a shared object, which only ``migration.convert`` moves to its next place.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from typing import Any, TypeAlias

from paxos_rsm.services.state.declared.document import TAG, Node, StateDocument, decode_document, json_text
from paxos_rsm.services.state.declared.problems import NeedsConversion, Unloadable
from paxos_rsm.services.state.declared.records import EXTRA, UNSET
from paxos_rsm.services.state.declared.shape import KIND, SERVICE, Shape

NewNames: TypeAlias = Mapping[str, str | None]
"""By the class and the old name of a field, its new name. None drops it."""


def are_new_names(migration: object) -> bool:
    if not isinstance(migration, Mapping):
        return False
    are_fields = all(type(old) is str and old.rpartition(".")[0] for old in migration)
    return are_fields and all(
        new is None or (type(new) is str and new.isidentifier()) for new in migration.values()
    )


class Renames:
    """The effect of some such migrations, one after the other. Within one, two fields may swap their names."""

    def __init__(self, migrations: Iterable[NewNames]) -> None:
        self.by_class: dict[str, list[dict[str, str | None]]] = {}
        for migration in migrations:
            step: dict[str, dict[str, str | None]] = {}
            for old, new in migration.items():
                class_name, _, name = old.rpartition(".")
                step.setdefault(class_name, {})[name] = new
            for class_name, names in step.items():
                self.by_class.setdefault(class_name, []).append(names)

    def pairs(self, class_name: str, names: Iterable[str]) -> list[tuple[str, str]]:
        """Returns the old and the new name of each field that stays."""
        pairs = [(name, name) for name in names]
        for step in self.by_class.get(class_name, ()):
            pairs = [(old, new) for old, name in pairs if (new := step.get(name, name)) is not None]
        return pairs

    def names(self, class_name: str, names: Iterable[str]) -> list[str]:
        return [new for _, new in self.pairs(class_name, names)]

    def shape(self, shape: Shape) -> Shape:
        return {
            class_name: {new: fields[old] for old, new in self.pairs(class_name, fields)}
            for class_name, fields in shape.items()
        }

    def apply(self, class_name: str, fields: dict[str, Any]) -> None:
        """Changes the attributes or an instance's fields in place, and keeps their order. Raises Unloadable."""
        if class_name not in self.by_class:
            return
        renamed = {}
        for old, new in self.pairs(class_name, fields):
            if new in renamed:
                raise Unloadable(f"`migrations` gives a second field the name {class_name}.{new}")
            renamed[new] = fields[old]
        if type(renamed.get(UNSET)) is list:
            renamed[UNSET] = self.names(class_name, renamed[UNSET])
        fields.clear()
        fields.update(renamed)


def renamed_document(dump: bytes, migrations: Sequence[NewNames]) -> StateDocument:
    """Parses a dump with the new names. Raises Unloadable, or NeedsConversion for anything unusual."""
    renames = Renames(migrations)
    classes = renames.by_class.keys() - {SERVICE}
    drops = any(None in each.values() for each in migrations)
    if drops or any(map(str.islower, classes)):  # the hook would mistake a kind in the shape for that class
        raise NeedsConversion

    @cache
    def new_keys(class_name: str, *keys: str) -> list[str]:
        names = renames.names(class_name, keys)
        if len(set(names)) < len(names) or EXTRA in names:
            raise NeedsConversion
        return names

    def renamed(node: Node) -> Node:
        tag = node.get(TAG)
        if type(tag) is not str or tag not in classes:
            return node
        if type(node.get(UNSET)) is list:
            node[UNSET] = new_keys(tag, *map(str, node[UNSET])).copy()
        return dict(zip(new_keys(tag, *node), node.values()))  # noqa: B905 (a keyword would slow each record)

    document = decode_document(dump, renamed if classes else None)
    renames.apply(SERVICE, document.state)
    for class_name, fields in document.shape.items():
        renames.apply(class_name, fields)
    return document


def suggested_names(saved: Shape, own: Shape) -> tuple[str, bool]:
    """Writes the dict for the fields that the code with the shape ``own`` lacks. Empty if it lacks none.

    Also returns whether it has guessed a rename. Where there are more choices, the text is no valid Python.
    """
    entries, has_guess = [], False
    for class_name, fields in saved.items():
        if class_name not in own or fields.get(KIND) == "enum":
            continue
        removed = [name for name in fields if name not in own[class_name]]
        added = [json_text(name) for name in own[class_name] if name not in fields]
        if len(removed) == len(added) == 1:
            new, has_guess = added[0], True
        else:
            new = f"<{', '.join(added)} or None>" if added else "None"
        entries += [f"{json_text(f'{class_name}.{name}')}: {new}" for name in removed]
    return f"{{{', '.join(entries)}}}" if entries else "", has_guess


def unmatched_names(saved: Shape, migrations: Iterable[object]) -> list[str]:
    """Returns the entries that name no field. It stops at the first function, which may add any field."""
    unmatched = []
    for migration in migrations:
        if not isinstance(migration, Mapping):
            break
        names = {f"{class_name}.{name}" for class_name, fields in saved.items() for name in fields}
        unmatched += [old for old in migration if old not in names]
        saved = Renames([migration]).shape(saved)
    return unmatched
