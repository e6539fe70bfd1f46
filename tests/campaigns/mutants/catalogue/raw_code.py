"""Bugs that let two programs of a raw state machine execute one log, or that stop a gated upgrade."""

from tests.campaigns.mutants.mutant import Mutant

RULES = "tests/unit/server/bootstrap/test_code_rules.py"
KEEPS_PROMISE = (f"{RULES}::test_a_program_keeps_its_promise_from_an_earlier_release_on_every_member",)

RAW_CODE = (
    Mutant(
        name="any-new-version-joins",
        at="slot_log.transport.handshake:differing_parts",
        old="is_gated(_gate_promise(mine), _gate_promise(theirs))",
        new="CODE_VERSION in parts",
        rule="one program executes a command",
        why="a raised version joins the members with the earlier one",
        program="raw_rollout",
    ),
    Mutant(
        name="any-new-version-finishes-commands",
        at="server.bootstrap.code_rules:check_raw_machine",
        old="before.stopped and has_gate",
        new="before.stopped and promise.version > recorded.version",
        rule="one program executes a command",
        why="a raised version starts on unfinished commands",
        tests=(f"{RULES}::test_an_undecided_command_admits_only_the_same_code_or_a_gated_version",),
    ),
    Mutant(
        name="older-raw-code-starts",
        at="server.bootstrap.code_rules:check_raw_machine",
        old="promise.version < saved_by",
        new="False",
        rule="older code drops no data",
        why="an earlier version loads the dump of a later one",
        program="raw_rollout",
    ),
    Mutant(
        name="recorded-promise-is-lost",
        at="server.bootstrap.machine_code:MachineCode._recall_gates",
        old="gates.learn(before.program.encode(), before.oldest_compatible_version)",
        new="pass",
        rule="rolling upgrades work",
        why="a new release splits a cluster in the middle of a gated upgrade",
        tests=KEEPS_PROMISE,
    ),
    Mutant(
        name="promise-of-a-peer-is-lost",
        at="slot_log.transport.transport:Transport._check",
        old="self.on_accepted(theirs)",
        new="pass",
        rule="rolling upgrades work",
        why="a gated upgrade that began with 0.13.0 cannot be finished",
        tests=KEEPS_PROMISE,
    ),
)
