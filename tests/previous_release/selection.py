"""Which tests of the previous release run, and which of them may fail. Paths are relative to ``tests/``."""

PUBLIC = {
    "compatibility": "interface",
    "integration": """
        application_page channel_factory command_line coordination_page discovery_page fastapi fixtures gateway
        lock_command operations_page reader security_page stubs_example user_machine
    """,
    "unit": "config errors scheduler shared_server",
    "unit/checker": "docs history linearizability models",
    "unit/cli": "shell slips variables",
    "unit/cli/admin": "endpoint maintenance member",
    "unit/cli/data": "access call kv lease lock machine objects txn undelete watch",
    "unit/client": """
        arguments async_client blocking client cron environment intervals leases members namespace partitions
        remote_object runner scan txn types watch work_threads
    """,
    "unit/client/coordination": "barrier elections group json_values locks owners update view",
    "unit/objects": "conversions folder leasing namespaces plain_python remote replicated watching",
    "unit/recipes": "coordination data queue subclasses",
    "unit/testing": "pytest_plugin simulation testing_page",
}
"""The subjects of the test files in each folder that run examples, the manual, commands or documented names."""
FILES = [f"{folder}/test_{each}.py" for folder, subjects in PUBLIC.items() for each in subjects.split()]

EXAMPLES = "cashier", "counter", "discovery", "inventory", "jobs", "scheduler", "seats", "worker"
"""The programs of ``campaigns/worlds.py`` that run ``examples/`` on a simulated cluster."""

HARNESS = (
    "calls.py",
    "conftest.py",
    "stage.py",
    "support/network.py",
    "unit/cli/conftest.py",
    "unit/cli/fake_client.py",
    "unit/client/conftest.py",
    "unit/client/runs.py",
    "unit/client/taps.py",
    "unit/objects/rounds.py",
    "unit/recipes/machines.py",
)
"""Helpers that build servers and clients from internals. They come from the candidate."""

_MISTAKE = "unit/cli/test_slips.py::test_a_mistake_is_refused_with_a_helpful_message"
_NO_TTL = "expects every `ttl_s` to refuse None, which is the default of the new parameter of `put`"
LEFT_OUT = {
    f"{_MISTAKE}[ls-": "expects that there is no `ls`",
    f"{_MISTAKE}[put k v --ttl 5-": "expects that there is no `put --ttl`",
    "unit/cli/test_shell.py::test_completes_commands_and_flags[ex-": "expects that there is no `export`",
    "unit/client/test_arguments.py::test_each_parameter_refuses_what_it_cannot_mean[Client]": _NO_TTL,
    "unit/client/test_arguments.py::test_the_blocking_client_refuses_each_invalid_argument": _NO_TTL,
}
"""Prefixes of tests that depend on internals or on the absence of a new feature, each with the reason."""

_RELEASE = "unit/client/coordination/test_owners.py::test_a_release_that"
_IN_CHILD_TASK = "`release()` under `asyncio.shield` or `asyncio.wait_for` raised and left the lock held"
CORRECTED = {
    f"{_RELEASE}_may_be_late_raises_and_counts[False-create_task]": _IN_CHILD_TASK,
    f"{_RELEASE}_may_be_late_raises_and_counts[True-create_task]": _IN_CHILD_TASK,
    f"{_RELEASE}_is_retried_with_its_token_counts_once": _IN_CHILD_TASK,
    "unit/cli/test_shell.py::test_the_shell_continues_after_errors_and_exits_with_the_last_code": (
        "exits with the last error's code even if later lines succeed"
    ),
    "unit/cli/test_shell.py::test_help_and_a_shell_in_a_shell": "names the line of each error",
}
"""Tests that expect a wrong result, as ``FILE::TEST``, each with a quotation from *Fixed* in the changelog."""
