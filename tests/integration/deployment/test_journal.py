"""Real processes write to a socket that stands for the journal. tests/interop/test_systemd_hosts.py has a real one."""

import subprocess
from contextlib import closing

import pytest

from paxos_rsm import Client
from paxos_rsm.testing import PortHolder
from tests.integration.command_line import command, environment
from tests.integration.waiting import TIMEOUT_S
from tests.support.journal import PlayedJournal

ECHO = """
import logging
from paxos_rsm import Replicated, command

class Echo(Replicated):
    @command
    def say(self, text: str) -> None:
        print(text, flush=True)
        logging.getLogger("echo").warning("%s", text)
"""


@pytest.fixture
def journal():
    with closing(PlayedJournal()) as journal:
        yield journal


def start(journal, folder, *words):
    variables = environment() | {"JOURNAL_STREAM": journal.variable}
    outputs = {"stdout": journal.descriptor, "stderr": journal.descriptor}
    return subprocess.Popen([*command(), *words], cwd=folder, env=variables, **outputs)


def listening_on(client, peer):
    return f"--listen-client-urls=http://127.0.0.1:{client}", f"--listen-peer-urls=http://127.0.0.1:{peer}"


def test_every_line_of_a_server_and_its_executor_has_our_priority(journal, tmp_path):
    (tmp_path / "echo.py").write_text(ECHO)
    with PortHolder() as holder:
        client, peer = holder.take(2)
        flags = "--object=echo=echo:Echo", "--audit-log=-", *listening_on(client, peer)
        with start(journal, tmp_path, "server", *flags) as server:
            try:
                with Client(f"127.0.0.1:{client}", timeout_s=TIMEOUT_S) as kv:
                    kv.put("serving", "yes")
                for words in (["call", "echo", "say", "<0>one\n<0>two"], ["role", "add", "audited"]):
                    line = [*command(), *words, f"--endpoints=127.0.0.1:{client}"]
                    subprocess.run(line, env=environment(), capture_output=True, check=True)
            finally:
                server.terminate()
    entries = journal.entries()
    assert {priority for priority, _ in entries} == {4, 6}
    assert {(6, "<0>one"), (6, "<0>two")} <= set(entries)
    assert {priority for priority, text in entries if "logger=echo" in text} == {4}
    assert {priority for priority, text in entries if "audited" in text} == {6}


def test_the_last_line_of_a_server_that_fails_is_an_error(journal, tmp_path):
    (tmp_path / "file").touch()
    with PortHolder() as holder:
        flags = listening_on(*holder.take(2))
        assert start(journal, tmp_path, "server", "--data-dir=file/data", *flags).wait() == 1
    priority, text = journal.entries()[-1]
    assert (priority, text[:6]) == (3, "Error:")


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("snapshot status missing.db", [(3, "Error:")]),
        ("server --no-such-flag", [(3, "Error:")]),
        ("snapshot status missing.db -w json -w json", [(4, "Warning:"), (3, "Error:")]),
        ("setup 127.0.0.1 --client-port 80", [(4, "Warning:")]),
    ],
)
def test_errors_and_warnings_of_commands_have_their_priorities(journal, tmp_path, line, expected):
    start(journal, tmp_path, *line.split()).wait()
    assert [(priority, text.split()[0]) for priority, text in journal.entries() if priority] == expected
