"""Bugs in the undo of a service's failed steps."""

from tests.campaigns.mutants.mutant import Mutant

RULE = "a failed step changes nothing"
TESTS = "tests/unit/services/test_undo.py"

UNDOS = (
    Mutant(
        name="undo-skips-a-step",
        at="services.machine.undo:_repeat_steps",
        old="in steps:",
        new="in steps[1:]:",
        rule=RULE,
        why="an exception loses an acknowledged command",
        program="undos",
    ),
    Mutant(
        name="write-checks-miss-the-assignment-of-an-item",
        at="services.write_checks.hooks:_Edit.__setitem__",
        old="watch.note_write(target, site)",
        new="pass",
        rule=RULE,
        why="a command that assigns to a dict and then aborts keeps its change",
        program="undos",
    ),
    Mutant(
        name="undone-abort-stays-in-the-undo-log",
        at="services.machine.aborts:Aborts._undo",
        old="self._undo_log.steps.pop()",
        new="pass",
        rule=RULE,
        why="the undo repeats the command that it should take back",
        program="undos",
    ),
    Mutant(
        name="undo-repeats-steps-that-the-dump-has",
        at="services.machine.undo_log:UndoLog._take_over",
        old="del self.steps[: child.steps]",
        new="pass",
        rule=RULE,
        why="after a dump in a child, an exception executes earlier commands twice",
        tests=(f"{TESTS}::test_an_undo_works_before_and_after_a_child_has_ended",),
        fast=True,
    ),
)
