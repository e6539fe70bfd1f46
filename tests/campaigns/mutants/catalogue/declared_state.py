"""Bugs in the declared state of a service."""

from tests.campaigns.mutants.mutant import Mutant

PACKAGE = "services.state.declared"
TESTS = "tests/unit/services/declared"
RANDOM_STATES = f"{TESTS}/test_random_states.py::test_a_restored_state_behaves_like_the_live_one"
CARELESS = f"{TESTS}/test_migration.py::test_a_careless_migration_is_refused"
EXACT = "a restored member is like one that never restarted"
NOT_SILENT = "no change of the shape is silent"

DECLARED_STATE = (
    Mutant(
        name="shared-object-is-saved-twice",
        at=f"{PACKAGE}.writer:_WritingPass._write",
        old="self._seen.add(key)",
        new="pass",
        rule=EXACT,
        why="after a restart, a change through one reference no longer shows through the other",
        tests=(RANDOM_STATES,),
    ),
    Mutant(
        name="part-of-a-message-becomes-a-copy",
        at=f"{PACKAGE}.writer:StateWriter.write",
        old="MessageParts(first.messages)",
        new="MessageParts({})",
        rule=EXACT,
        why="after a restart, a change of a stored part no longer changes its message",
        tests=(RANDOM_STATES,),
    ),
    Mutant(
        name="set-is-saved-in-its-own-order",
        at=f"{PACKAGE}.writer:_WritingPass._members",
        old="sorted(nodes, key=json_text)",
        new="nodes",
        rule="equal states give equal dumps",
        why="members with different hash seeds report different states",
        tests=(f"{TESTS}/test_random_states.py::test_the_dumps_never_change",),
    ),
    Mutant(
        name="callers-key-is-read-as-a-tag",
        at=f"{PACKAGE}.writer:_WritingPass._entries",
        old="escaped(key)",
        new="key",
        rule="whatever is dumped must load",
        why="a caller's key `$` makes every snapshot unloadable",
        tests=(RANDOM_STATES,),
    ),
    Mutant(
        name="logged-shape-is-not-checked",
        at="services.machine.upgrades:Upgrades.announcements",
        old="self._codec.shape",
        new='b""',
        rule=NOT_SILENT,
        why="the terms lack the shape, so a member that replays the log cannot compare its own",
        tests=(f"{TESTS}/test_service.py::test_another_shape_is_refused_in_a_snapshot_and_in_the_log",),
    ),
    Mutant(
        name="dump-of-another-shape-loads",
        at=f"{PACKAGE}.dumps:_current_state",
        old="raise _shape_refusal(declaration, shape, version)",
        new="pass",
        rule=NOT_SILENT,
        why="a field in euros gets the saved cents",
        tests=(f"{TESTS}/test_migration.py::test_a_new_type_needs_a_new_version_even_if_the_values_fit",),
    ),
    Mutant(
        name="migration-runs-again",
        at=f"{PACKAGE}.declaration:StateDeclaration.migrations_after",
        old="number > version",
        new="number >= version",
        rule="a migration runs only for states from before its version",
        why="the next upgrade converts a converted state again",
        tests=(f"{TESTS}/test_migration.py::test_a_migration_runs_only_for_older_states_and_in_order",),
    ),
    Mutant(
        name="default-replaces-a-forgotten-field",
        at=f"{PACKAGE}.migration:MigratedWriter.completed_fields",
        old="if name in saved_names:",
        new="if False:",
        rule=NOT_SILENT,
        why="a migration that drops a field resets it",
        tests=(CARELESS,),
    ),
    Mutant(
        name="edit-replaces-a-shared-container",
        at=f"{PACKAGE}.edits:StateEditor.commit",
        old="_is_refilled(place.value, new)",
        new="False",
        rule="an edit keeps shared objects shared",
        why="other fields keep the old content of the container",
        tests=(
            "tests/unit/services/test_edits.py::test_an_edit_changes_one_value_and_stays_through_an_undo",
        ),
    ),
    Mutant(
        name="edit-breaks-the-next-deadline",
        at="services.machine.edits:_make_edit",
        old="_try_deadline(service)",
        new="pass",
        rule="an edit stops no member",
        why="next_deadline_ms raises on every member, also after a restart",
        tests=("tests/unit/services/test_edits.py::test_an_edit_that_breaks_the_next_deadline_is_undone",),
    ),
    Mutant(
        name="random-migration-is-accepted",
        at=f"{PACKAGE}.dumps:_run_twice",
        old="run(conversion) != converted",
        new="False",
        rule="all members convert a state alike",
        why="each member draws other IDs in a migration",
        tests=(CARELESS,),
    ),
    Mutant(
        name="cache-survives-a-load",
        at=f"{PACKAGE}.declaration:StateDeclaration.replace_state",
        old="isinstance(self._class_attributes.get(name), cached_property)",
        new="False",
        rule=EXACT,
        why="a member that gets a snapshot answers from the index of its former state",
        tests=(
            f"{TESTS}/test_declaration.py::test_loading_replaces_the_state_drops_caches_and_keeps_unsaved_attributes",
        ),
    ),
)
