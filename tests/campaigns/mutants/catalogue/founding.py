"""Bugs that let a cluster be founded twice, or never."""

from tests.campaigns.mutants.mutant import Mutant

ONCE = "a cluster is founded once"
ON_REQUEST = "a cluster is founded when the operator asks for it"
TESTS = "tests/unit/server/bootstrap/test_founding.py"
SETUP_TEST = (
    "tests/unit/cli/admin/test_setup.py::test_only_a_new_plan_permits_founding_and_the_settings_never_do"
)

FOUNDING = (
    Mutant(
        name="lone-founder-does-not-listen",
        at="server.bootstrap.founding:checked_first_start",
        old="if await _is_expected(config):",
        new="if False:",
        rule=ONCE,
        why="the wiped founder of a grown cluster serves an empty store",
        program="founders",
    ),
    Mutant(
        name="lone-founder-ignores-a-successor",
        at="server.bootstrap.founding:_is_expected",
        old="if await _is_successor(config, hello):",
        new="if False:",
        rule=ONCE,
        why="the wiped founder of a rescued cluster serves an empty store",
        program="founders",
    ),
    Mutant(
        name="any-caller-stops-a-lone-founder",
        at="server.bootstrap.founding:_is_expected",
        old="if await _is_successor(config, hello):",
        new="if True:",
        rule=ON_REQUEST,
        why="a forgotten member stops a server with a new token",
        program="founders",
    ),
    Mutant(
        name="permission-to-found-is-ignored",
        at="server.bootstrap.founding:checked_first_start",
        old='return replace(config, initial_cluster_state="new")',
        new="pass",
        rule=ON_REQUEST,
        why="a new installation never forms a cluster",
        program="founders",
    ),
    Mutant(
        name="empty-directory-permits-founding",
        at="slot_log.datadir.new_cluster:has_permission",
        old="NEW_CLUSTER_NAME in names_in(files, directory)",
        new="names_in(files, directory) in ([], [NEW_CLUSTER_NAME])",
        rule=ONCE,
        why="an unmounted disk counts as a new installation",
        program="founders",
    ),
    Mutant(
        name="permission-to-found-stays",
        at="slot_log.datadir.new_cluster:revoke_permission",
        old="files.remove(path)",
        new="pass",
        rule=ONCE,
        why="a directory that loses the member's files founds the cluster again",
        program="founders",
    ),
    Mutant(
        name="default-server-never-listens",
        at="server.bootstrap.founding:_is_expected",
        old="and not may_run_here(config.cluster_id)",
        new="",
        rule=ONCE,
        why="a cluster that has grown from a server without settings splits",
        tests=(f"{TESTS}::test_a_wiped_founder_without_an_initial_cluster_is_refused",),
    ),
    Mutant(
        name="restarted-founder-joins",
        at="server.bootstrap.joining:_with_stored_ids",
        old='replace(config, initial_cluster_state="new")',
        new="config",
        rule=ON_REQUEST,
        why="after an early restart, a founder accepts classes that have failed their checks",
        tests=(f"{TESTS}::test_a_founder_that_restarts_before_the_cluster_has_formed_is_still_a_founder",),
    ),
    Mutant(
        name="restore-keeps-the-permission-to-found",
        at="slot_log.datadir.restore:_write_into_empty",
        old="revoke_permission(files, directory)",
        new="pass",
        rule=ONCE,
        why="a server founds an empty cluster after a failed restore",
        tests=(f"{TESTS}::test_a_restore_deletes_the_permission",),
    ),
    Mutant(
        name="empty-configuration-file-founds",
        at="config:load_config",
        old="if sources.empty_files and",
        new="if False and",
        rule=ONCE,
        why="after a failed template, each server founds a cluster of one",
        tests=(f"{TESTS}::test_an_empty_configuration_file_needs_data_or_an_initial_cluster",),
    ),
    Mutant(
        name="installed-settings-found",
        at="cli.admin.setup_folders:_server_settings",
        old='"existing"',
        new='"new"',
        rule=ONCE,
        why="installed servers found an empty cluster whenever all disks are empty",
        tests=(SETUP_TEST,),
    ),
    Mutant(
        name="every-setup-permits-founding",
        at="cli.admin.setup:setup",
        old="is_new=not before.machines",
        new="is_new=True",
        rule=ONCE,
        why="new certificates let a server on an empty disk found the cluster again",
        tests=(SETUP_TEST,),
    ),
)
