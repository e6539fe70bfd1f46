"""The command of a named cluster reaches that cluster, and its hints name that command."""

import logging
import os
import re

import pytest

from paxos_rsm.cli import named_cluster
from paxos_rsm.cli.data.user_programs import child_environment
from paxos_rsm.server.monitoring.web_page import page_files
from paxos_rsm.util.logging import Formatter
from paxos_rsm.util.os import system
from tests.unit.cli.helpers import refused, run, shown, spawn, values

PLAIN = re.compile("paxos-rsm [a-z]")


@pytest.fixture
def named(monkeypatch):
    monkeypatch.setattr(system, "UNIT", "paxos-rsm-keys")


@pytest.mark.parametrize(
    "hint",
    [
        "run `paxos-rsm@ doctor`",
        "the server's log and the members' states differ; `paxos-rsm@ undelete '' --rev 4` helps",
        "`paxos-rsm@ get --raw OLD | paxos-rsm@ put NEW`",
        "pip install 'paxos-rsm[tls]', or upgrade paxos-rsm there",
        "the key 'see `paxos-rsm status`' and \"it's `paxos-rsm top`\" differ; run `paxos-rsm@ doctor`",
    ],
)
def test_only_hints_are_rewritten_and_only_once(hint, request):
    plain, own = hint.replace("@", ""), hint.replace("@", "-keys")
    assert system.with_own_command(plain) == plain
    request.getfixturevalue("named")
    assert system.with_own_command(plain) == system.with_own_command(own) == own


@pytest.mark.slow
def test_errors_warnings_notes_and_remedies_name_the_command(named, server):
    run("put", "a/b", "1")
    run("member", "add", "n2", "--peer-urls", "http://127.0.0.2:2380", "--learner")
    for line in (
        ["cp"],
        ["member", "remove", "1234"],
        ["history", "a/"],
        ["log", "c"],
        ["doctor"],
    ):
        said = run(*line).output
        assert ("`paxos-rsm-keys " in said, PLAIN.search(said.partition("(see '")[0])) == (True, None), said
    assert "`paxos-rsm-keys member remove" in shown("top")["problems"][0]["remedy"], "for the web page, too"


def test_values_stay_as_they_are(named, server):
    text = "run `paxos-rsm status`"
    run("put", "a", text)
    assert text in run("get", "a").stdout
    assert f"{text}!" in refused("cas", "a", f"{text}!", "new", code=1)


def test_the_shell_takes_only_its_own_command_before_a_line(named, server):
    run("shell", stdin="paxos-rsm put other 1\npaxos-rsm-keys put own 1\n")
    assert list(values(server)) == [b"own"]


@pytest.mark.parametrize(
    ("logger", "command"), [("paxos_rsm.server", "paxos-rsm-keys"), ("shop", "paxos-rsm")]
)
def test_the_log_rewrites_only_our_messages(named, logger, command):
    record = logging.makeLogRecord(
        {"name": logger, "levelname": "INFO", "msg": "`paxos-rsm top`", "key": "`paxos-rsm a`"}
    )
    assert Formatter(as_json=False).format(record).endswith(f'msg="`{command} top`" key="`paxos-rsm a`"')


def test_the_web_page_names_the_command(named):
    page = page_files()["/"].body.decode()
    assert ("paxos-rsm-keys status" in page, PLAIN.search(page)) == (True, None)


def test_a_users_program_gets_the_variables_of_the_shell(monkeypatch):
    shell = {"PAXOS_RSM_ENDPOINTS": "first"}
    command = {
        "PAXOS_RSM_UNIT": "paxos-rsm-keys",
        "PAXOS_RSM_UNIT_ENDPOINTS": "keys",
        "PAXOS_RSM_UNIT_KEY": "root.key",
    }
    with monkeypatch.context() as patch:
        patch.setattr(os, "environ", shell | command)
        patch.setattr(named_cluster, "_shell_values", dict(named_cluster._shell_values))
        named_cluster.override_variables()
        assert (os.environ["PAXOS_RSM_ENDPOINTS"], os.environ["PAXOS_RSM_KEY"]) == ("keys", "root.key")
        assert child_environment("LOCK", {}) == shell


@pytest.mark.slow
def test_the_process_prefers_the_variables_of_the_command(nobody):
    said = spawn(
        "get",
        "a",
        "--command-timeout",
        "100ms",
        PAXOS_RSM_UNIT="paxos-rsm-keys",
        PAXOS_RSM_UNIT_ENDPOINTS=nobody,
        PAXOS_RSM_ENDPOINTS="unix:///nowhere",
    ).stderr.decode()
    assert (nobody in said, "nowhere" in said, "PAXOS_RSM" in said) == (True, False, False), said


@pytest.mark.slow
def test_a_server_without_settings_names_the_file_of_its_unit(tmp_path):
    line = "server", "--require-initial-cluster", "--data-dir", str(tmp_path)
    assert b"/etc/default/paxos-rsm-keys)" in spawn(*line, PAXOS_RSM_UNIT="paxos-rsm-keys").stderr
