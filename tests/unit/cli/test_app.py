"""The entry point of the command line: help, errors and startup.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
"""

import re
import subprocess
import sys
from pathlib import Path

import click
import pytest

from paxos_rsm._version import __version__
from paxos_rsm.cli.app import COMMANDS, EVERYDAY_COMMANDS, FUNCTIONS, cli
from paxos_rsm.cli.options import global_options
from paxos_rsm.errors import Unavailable
from tests.unit.cli.helpers import ROOT, command, own_environment, refused, run, spawn


def test_the_full_help_lists_every_command_under_its_heading():
    result = run("help", "--all")
    assert result.exit_code == 0
    for heading, names in COMMANDS.items():
        assert f"\n{heading}:\n" in result.stdout
        for name in names:
            assert re.search(rf"^  {name} +[A-Z]", result.stdout, re.MULTILINE), name


def test_help_fits_on_a_screen_and_leads_to_the_full_help():
    text = run("--help").stdout
    assert run().stdout == run("-h").stdout == text
    assert len(text.splitlines()) <= 30
    assert max(map(len, text.splitlines())) <= 80
    for step in ("cluster", "put", "get", "log"):
        assert re.search(rf"^ +paxos-rsm {step} ", text, re.MULTILINE)
    for name in EVERYDAY_COMMANDS:
        assert name in FUNCTIONS
        assert f"\n  {name} " in text
    assert "paxos-rsm help --all" in text


def test_the_full_help_explains_global_options_and_exit_codes_after_the_commands():
    text = run("help", "--all").stdout
    options = text.partition("\nOptions:")[2]
    assert [each.name for each in global_options() if not each.hidden and each.opts[0] not in options] == []
    assert "Exit codes:" in options
    assert max(text.index(f"\n{heading}:") for heading in COMMANDS) < text.index("\nOptions:")
    assert max(map(len, text.splitlines())) <= 80


def summaries(group, *path):
    """Yields the path of each group, with the names and first sentences of its commands."""
    context = click.Context(group)
    commands = {name: group.get_command(context, name) for name in group.list_commands(context)}
    yield path, {name: re.split(r"(?<=\.)\s", each.help)[0] for name, each in commands.items()}
    for name, each in commands.items():
        if isinstance(each, click.Group):
            yield from summaries(each, *path, name)


def test_help_cuts_off_no_summary_at_80_columns():
    groups = dict(summaries(cli))
    assert {(), ("member",), ("check",)} < set(groups)
    for path, sentences in groups.items():
        text = "".join(run("help", "--all", *path).stdout.split())  # click's test runner has 80 columns
        for name, sentence in sentences.items():
            assert name + "".join(sentence.split()) in text, (*path, name)


@pytest.mark.slow
def test_every_help_text_has_examples():
    for name in FUNCTIONS:
        result = run(name, "--help")
        assert result.exit_code == 0
        assert "Examples:" in result.stdout, name
        assert f"paxos-rsm {name}" in result.stdout


def test_tuning_flags_follow_everyday_flags_and_examples():
    everyday, _, rest = run("cluster", "--help").stdout.partition("Examples:")
    assert "--peer-transport" in everyday
    assert "--tick-ms" not in everyday
    assert "--tick-ms" in rest
    assert "--tick-ms N" not in rest
    assert "--tick-ms N" in run("server", "--help").stdout.partition("Examples:")[2]


def test_global_options_follow_the_examples_by_name_only():
    flags = [flag for each in global_options() if not each.hidden for flag in each.opts]
    for line in ("put", "lease", "lease grant"):
        own, _, rest = run(*line.split(), "--help").stdout.partition("Global options:")
        assert "Examples:" in own
        assert re.findall(r"[\w-]+", rest) == [*flags, "See", "paxos-rsm", "help", "--all"]


@pytest.fixture
def failing(monkeypatch):
    """Adds a subcommand `fail`, which raises the first error in the returned list."""
    errors = []

    @click.command("fail")
    @click.option("--debug", is_flag=True)
    def fail(debug):
        raise errors[0]

    monkeypatch.setattr(cli, "get_command", lambda ctx, name: fail)
    monkeypatch.delenv("PAXOS_RSM_DEBUG", raising=False)
    return errors


def test_every_error_is_one_line(failing):
    failing[:] = [Unavailable("no leader:\ntry again")]
    assert refused("fail", code=1) == "Error: no leader: try again\n"
    failing[:] = [KeyError("x")]
    message = "Error: KeyError: 'x'; this is a bug, --debug prints the traceback\n"
    assert refused("fail", code=1) == message
    for traced in (run("fail", "--debug"), run("fail", env={"PAXOS_RSM_DEBUG": "1"})):
        assert "Traceback" in traced.stderr
        assert traced.stderr.endswith(message)
    failing[:] = [KeyboardInterrupt()]
    result = run("fail")
    assert (result.exit_code, result.stderr.strip()) == (5, "Error: interrupted")


def test_a_closed_output_pipe_ends_the_command_without_a_message():
    writes = "import click\nfrom paxos_rsm.cli.app import cli\n" + (
        "@click.command()\ndef many():\n    while True: click.echo('x' * 10000)\n"
        "cli.get_command = lambda ctx, name: many"
    )
    with subprocess.Popen(
        command("many", code=writes),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=ROOT,
        env=own_environment(),
    ) as process:
        process.stdout.read(5)
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(60) == 1


def test_help_does_not_import_grpc_or_run_the_garbage_collector():
    """Garbage collection would slow down the start: it checks all imported objects and finds nothing."""
    code = """if True:
        import atexit, gc, sys, paxos_rsm.cli
        before = gc.get_stats()[0]["collections"]
        atexit.register(lambda: print("grpc" in sys.modules, gc.get_stats()[0]["collections"] - before))
    """
    assert spawn("put", "--help", code=code).stdout.endswith(b"False 0\n")


@pytest.mark.slow
def test_help_imports_no_server_or_simulator():
    code = "import atexit, sys; atexit.register(lambda: print(*sys.modules, file=sys.stderr))"
    modules = spawn("help", "--all", code=code).stderr.decode()
    assert "paxos_rsm.cli.app" in modules
    assert not re.findall(r"paxos_rsm\.(?:server|services|etcd|lab|testing|core\.replica)\S*", modules)


def test_the_installed_command_is_this_one():
    script = Path(sys.executable).with_name("paxos-rsm")
    if not script.exists():
        pytest.skip("not installed as a script")
    done = subprocess.run([script, "--version"], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout == f"paxos-rsm {__version__}\n"
