"""``paxos-rsm submit`` and ``query`` send raw bytes to a custom state machine.

``shown`` runs a command and returns its JSON output.
"""

import pytest

from paxos_rsm.machines.base import StateMachine
from tests.unit.cli.helpers import run, shown


class Echo(StateMachine):
    """A state machine other than the store."""

    def apply(self, command, at):
        return b"did " + command

    def query(self, request):
        return request * 2

    def snapshot(self):
        return []

    def restore(self, slices):
        pass


@pytest.fixture
def server(start):
    """A server that runs Echo."""
    return start(1, make_machine=Echo)[0]


def test_a_command_is_submitted_as_it_is(server):
    assert run("submit", "increment").stdout == "did increment\n"
    assert run("submit", stdin=b"\x00\n").stdout_bytes == b"did \x00\n\n"


@pytest.mark.slow
def test_a_query_in_each_format(server):
    assert run("query", "total").stdout == "totaltotal\n"
    assert run("query", "a", "--consistency", "s", "-w", "fields").stdout == '"Result" : "aa"\n'
    assert [each.serializable for each in server.tap.reads] == [False, True]
    assert shown("query", "ü") == {"result": "üü"}
    assert shown("query", stdin=b"\xff") == {"result": "//8=", "result_encoding": "base64"}
