"""Dumps a declared state, and decides what becomes of a dump. No change of the shape is silent.

============================================  ===========  =================  =================  ===================
the dump's version                            equal shape  only added fields  another shape      a hand-written dump
============================================  ===========  =================  =================  ===================
at least ``oldest_compatible_version``        loads        gets the defaults  is refused         is refused
older, and no migration has a higher version  loads        gets the defaults  gets the defaults  is refused
older, and a migration has a higher version   migrates     migrates           migrates           migrates
============================================  ===========  =================  =================  ===================

Migrations that only rename fields need no conversion if they give an equal shape, or one with only added fields.

A new type may come with a new meaning, as when cents become euros. So it needs a new version, even if the values fit.
A method with ``@scheduled`` or ``@task`` counts as unchanged unless the change could harm one of its pending calls.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.declared.additions import CompletingReader
from paxos_rsm.services.state.declared.declaration import StateDeclaration
from paxos_rsm.services.state.declared.document import (
    StateDocument,
    decode_document,
    decode_shape,
    encode_document,
    is_declared_dump,
    json_bytes,
)
from paxos_rsm.services.state.declared.enum_values import value_changes
from paxos_rsm.services.state.declared.marked_methods import with_present_methods
from paxos_rsm.services.state.declared.migration import Migration, convert
from paxos_rsm.services.state.declared.problems import (
    MIGRATION_GUIDE,
    NeedsConversion,
    Unloadable,
    Unsavable,
    quoted,
)
from paxos_rsm.services.state.declared.reader import StateReader
from paxos_rsm.services.state.declared.renames import renamed_document, suggested_names, unmatched_names
from paxos_rsm.services.state.declared.shape import Shape, only_grows, shape_changes
from paxos_rsm.services.state.declared.versions import how_to_migrate
from paxos_rsm.services.state.declared.writer import StateWriter

CHANGES_SHOWN = 8
CHANGE_CHARS_MAX = 500

RunConversion = Callable[[Callable[[], bytes]], bytes]
"""Calls a conversion, and gives each call the same logged time and the same IDs. Members compare the last result."""


def dump_state(declaration: StateDeclaration, service: object, is_strict: bool = False) -> bytes:
    """Raises TypeError, with the path of a value that cannot be saved."""
    try:
        document = StateWriter(declaration.classes, is_strict).write(declaration.state_of(service))
    except Unsavable as error:
        raise TypeError(str(error)) from None
    return encode_document(document)


def load_state(
    declaration: StateDeclaration,
    service: object,
    dump: bytes,
    version: int,
    run: RunConversion,
    is_compared: bool = False,
) -> None:
    """Replaces the state with one that ``version`` has saved. After MachineFailed, the service is unchanged.

    ``is_compared`` says that other members check the result of a conversion. Otherwise it runs twice.
    """
    try:
        state = _current_state(declaration, dump, version, run, is_compared)
        _refuse_unknown_attributes(declaration, state)
    except Unloadable as error:
        raise MachineFailed(
            f"the state of version {version} cannot be loaded: {error} {MIGRATION_GUIDE}"
        ) from None
    declaration.replace_state(service, state)


def _current_state(
    declaration: StateDeclaration, dump: bytes, version: int, run: RunConversion, is_compared: bool
) -> dict[str, Any]:
    """Returns the attributes in the shape of this code, by the table above."""
    migrations = [each for _, each in declaration.migrations_after(version)]
    if not is_declared_dump(dump) and not (migrations and callable(migrations[0])):
        raise _own_dump_refusal(declaration, version)
    run_checked = run if is_compared else partial(_run_twice, run, version)
    if migrations:
        with suppress(NeedsConversion):
            return _renamed_state(declaration, dump, migrations, run)
        try:
            return _converted_state(declaration, dump, version, run_checked)
        except Unsavable as error:
            raise _migration_refusal(dump, version, migrations, error) from None

    document = with_present_methods(decode_document(dump), declaration.marked, declaration.classes)
    shape = document.shape
    with suppress(NeedsConversion):
        return _unconverted_state(declaration, document, run)
    if version >= declaration.cls.oldest_compatible_version and not only_grows(
        shape, declaration.classes.shape
    ):
        raise _shape_refusal(declaration, shape, version)
    del document  # it is as large as the state
    try:
        return _converted_state(declaration, dump, version, run_checked)
    except Unsavable as error:
        raise _shape_refusal(declaration, shape, version, error) from None


def _renamed_state(
    declaration: StateDeclaration, dump: bytes, migrations: list[Migration], run: RunConversion
) -> dict[str, Any]:
    """Raises NeedsConversion."""
    renames = [dict(each) for each in migrations if not callable(each)]
    if len(renames) < len(migrations):
        raise NeedsConversion
    document = with_present_methods(renamed_document(dump, renames), declaration.marked, declaration.classes)
    run(partial(json_bytes, renames))  # tells the caller that the dump alone does not give this state
    return _unconverted_state(declaration, document, run)


def _unconverted_state(
    declaration: StateDeclaration, old: StateDocument, run: RunConversion
) -> dict[str, Any]:
    """Raises NeedsConversion."""
    if not shape_changes(old.shape, declaration.classes.shape):
        return StateReader(declaration.classes).read_state(old)
    if not only_grows(old.shape, declaration.classes.shape):
        raise NeedsConversion
    return _completed_state(declaration, old, run)


def _completed_state(declaration: StateDeclaration, old: StateDocument, run: RunConversion) -> dict[str, Any]:
    """Members compare the added defaults, which may come from their environment. Raises NeedsConversion."""
    reader = CompletingReader(declaration.classes, declaration.service_record, old)
    state: dict[str, Any] = {}

    def complete() -> bytes:
        state.update(reader.read_completed())
        return reader.added_bytes()

    run(complete)
    return state


def _converted_state(
    declaration: StateDeclaration, dump: bytes, version: int, run: RunConversion
) -> dict[str, Any]:
    """Raises Unsavable."""
    document = decode_document(_converted(declaration, dump, version, run))
    return StateReader(declaration.classes).read_state(document)


def _converted(declaration: StateDeclaration, dump: bytes, version: int, run: RunConversion) -> bytes:
    old = decode_document(dump) if is_declared_dump(dump) else dump
    migrations = declaration.migrations_after(version)
    return run(partial(convert, old, migrations, declaration.classes, declaration.service_record))


def _run_twice(run: RunConversion, version: int, conversion: Callable[[], bytes]) -> bytes:
    """A lone member that crashes before its next snapshot must get the same state again."""
    converted = run(conversion)
    if run(conversion) != converted:
        raise MachineFailed(
            f"the state of version {version} migrates differently each time, so the members would differ. Keep "
            "threads, monotonic clocks and global counters out of `migrations` and the defaults of new fields. A state "
            f"of 0.12.0 cannot get random values until this release has run it with the earlier code {MIGRATION_GUIDE}"
        )
    return converted


def _refuse_unknown_attributes(declaration: StateDeclaration, state: dict[str, Any]) -> None:
    for name in state:
        if name not in declaration.attributes:
            raise Unloadable(f"it is damaged, and has the attribute {quoted(name)}, which its shape lacks")


def has_logged_shape(declaration: StateDeclaration, logged: bytes) -> bool:
    """The bytes may differ even then, because the terms of older releases have no entries for enums."""
    try:
        return not shape_changes(decode_shape(logged), declaration.classes.shape)
    except Unloadable:
        return False


def check_logged_shape(declaration: StateDeclaration, logged: bytes, version: int) -> None:
    """Raises MachineFailed unless this code may run beside that of ``version``, whose terms have this shape."""
    if not logged:
        raise _own_dump_refusal(declaration, version)
    shape = _logged_shape(logged, version)
    if shape_changes(shape, declaration.classes.shape):
        raise _shape_refusal(declaration, shape, version)


def check_logged_values(declaration: StateDeclaration, logged: bytes, version: int) -> None:
    """Raises MachineFailed if this code gives the stored values of an enum another meaning, and migrates nothing."""
    if not logged or any(callable(each) for _, each in declaration.migrations_after(version)):
        return
    changes = value_changes(_logged_shape(logged, version), declaration.enum_entries)
    if changes:
        raise MachineFailed(
            f"this code changes the meaning of the values that version {version} has stored: it {_listed(changes)}. "
            f"Restore these members of the enum, or {how_to_migrate(declaration.cls, version)} to convert the values "
            f"{MIGRATION_GUIDE}"
        )


def _logged_shape(logged: bytes, version: int) -> Shape:
    try:
        return decode_shape(logged)
    except Unloadable as error:
        raise MachineFailed(f"the shape of version {version} cannot be read: {error}") from None


def _migration_refusal(
    dump: bytes, version: int, migrations: list[Migration], misfit: Unsavable
) -> MachineFailed:
    remedy = "Convert it in `migrations`"
    if not callable(migrations[0]) and (names := unmatched_names(decode_document(dump).shape, migrations)):
        remedy = (
            f"These entries of `migrations` match no saved field: {', '.join(map(quoted, names))}. Write each as "
            '"Class.old_name": "new_name". Correct `migrations`'
        )
    return MachineFailed(
        f"the state of version {version} does not fit this code: {misfit}. {remedy}, or go back to the earlier code "
        f"{MIGRATION_GUIDE}"
    )


def _shape_refusal(
    declaration: StateDeclaration, saved: Shape, version: int, misfit: Unsavable | None = None
) -> MachineFailed:
    cls, own = declaration.cls, declaration.classes.shape
    problem = f"this code changes the state of version {version}: it {_listed(shape_changes(saved, own))}"
    if misfit is not None:
        problem += f". The saved state does not fit this code: {misfit}"
    names, has_guess = suggested_names(saved, own)
    if names:
        guess = (
            "The rename is only a guess: if the added field is unrelated, write None. " if has_guess else ""
        )
        remedy = (
            f"{how_to_migrate(cls, version, names)}. There, each field has its new name, or None, which deletes its "
            f"values. {guess}Any other conversion needs a function"
        )
    elif misfit is None:
        remedy = (
            f"{how_to_migrate(cls, version, '{}')}. Unless the saved values still fit and keep their meaning, put a "
            "function in place of {}"
        )
    else:
        remedy = f"{how_to_migrate(cls, version)} with a function"
    return MachineFailed(f"{problem}. Go back to the earlier code, or {remedy} {MIGRATION_GUIDE}")


def _listed(changes: list[str]) -> str:
    shown = [change[:CHANGE_CHARS_MAX] for change in changes[:CHANGES_SHOWN]]
    if len(changes) > CHANGES_SHOWN:
        shown.append(f"and makes {len(changes) - CHANGES_SHOWN} more changes")
    return ", ".join(shown)


def _own_dump_refusal(declaration: StateDeclaration, version: int) -> MachineFailed:
    """Returns the error for declared code that meets a hand-written dump, and has no migration for it."""
    return MachineFailed(
        f"this code declares its state, but version {version} has its own dump and load. Go back to the earlier code, "
        f"or {how_to_migrate(declaration.cls, version)}. That function is required, and gets the bytes of the old dump "
        f"{MIGRATION_GUIDE}"
    )
