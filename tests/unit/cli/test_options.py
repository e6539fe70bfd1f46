"""Parsing of global options."""

import click
import pytest

from paxos_rsm.cli.app import cli
from paxos_rsm.cli.options import GlobalOptions, subcommand
from paxos_rsm.cli.usage import GLOBAL_SECTION
from tests.unit.cli.helpers import run


@pytest.fixture
def show(monkeypatch):
    """Adds a subcommand ``show``. Returns a list that collects the GlobalOptions of each run."""
    seen = []

    @subcommand("show")
    @click.option("--own", help="This command's own.")
    def command(settings, own):
        seen.append(settings)

    monkeypatch.setattr(cli, "get_command", lambda ctx, name: command)
    for name in ("ENDPOINTS", "WRITE_OUT", "COMMAND_TIMEOUT", "DIAL_TIMEOUT"):
        monkeypatch.delenv(f"PAXOS_RSM_{name}", raising=False)
    return seen


def test_global_options_before_or_after_the_subcommand(show):
    for line, settings in (
        (["show"], GlobalOptions(("127.0.0.1:2379",), None, 5.0, 2.0, False)),
        (["--endpoints", "a:1,http://b:2", "-w", "json", "show"], GlobalOptions(("a:1", "b:2"), "json")),
        (["show", "--endpoints", "a:1,http://b:2", "-w", "json"], GlobalOptions(("a:1", "b:2"), "json")),
        (["show", "--endpoints", "a:1,http://a:1,,b:1"], GlobalOptions(("a:1", "b:1"))),
    ):
        assert run(*line).exit_code == 0
        assert show.pop() == settings


def test_repeated_endpoints_accumulate(show):
    result = run("show", "--endpoints", "a:1,b:1", "--endpoints=c:1,a:1")
    assert (show.pop().endpoints, result.stderr) == (("a:1", "b:1", "c:1"), "")
    run("show", env={"PAXOS_RSM_ENDPOINTS": "a:1 , b:1"})
    assert show.pop().endpoints == ("a:1", "b:1")


def test_another_repeated_option_warns_without_its_values(show):
    result = run("show", "--password", "first", "--password=second", "--hex", "--hex")
    (warning,) = result.stderr.splitlines()
    assert (show.pop().password, "--password" in warning, "first" in warning) == ("second", True, False)


def test_an_option_after_the_subcommand_overrides_one_before_it_and_the_environment(show):
    env = {
        "PAXOS_RSM_ENDPOINTS": "e:1",
        "PAXOS_RSM_WRITE_OUT": "table",
        "PAXOS_RSM_COMMAND_TIMEOUT": "250ms",
        "PAXOS_RSM_DIAL_TIMEOUT": "3",
    }
    line = ["-w", "simple", "--endpoints", "b:1", "show", "--endpoints", "a:1"]
    assert run(*line, env=env).exit_code == 0
    assert show == [GlobalOptions(("a:1",), "simple", 0.25, 3.0, False)]


def test_help_shows_its_own_options_first_and_the_global_ones_apart(show):
    output = run("show", "--help").output
    assert output.index("--own") < output.index(GLOBAL_SECTION) < output.index("--endpoints")
    assert "--debug" not in output
