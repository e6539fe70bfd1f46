"""``top`` without a terminal. With one, it is part of tests/integration/cli/test_command_line.py.

``shown`` runs a command and returns its JSON output.
"""

import pytest

from tests.unit.cli.helpers import run, shown


@pytest.fixture(autouse=True)
def _a_held_lock(server):
    """Starts a server at which the lease 0xab holds the lock ``printer``, with a binary value."""
    run("lease", "grant", "100", "--id", "ab")
    run("put", "printer/ab", "--lease", "ab", stdin=b"\xff")


def test_without_a_terminal_it_prints_once_and_without_colours():
    for line in (("top",), ("top", "--once")):
        result = run(*line)
        assert result.exit_code == 0
        assert result.stdout.startswith("1 member, n1 leads, revision 2 ")
        assert "printer  held by \\xff" in result.stdout
        assert "\x1b" not in result.stdout


def test_json_has_everything_with_bytes_as_in_other_commands():
    reported = shown("top")
    assert reported["servers"][0]["status"]["revision"] == 2
    client = {"address": "", "user": ""}
    # Lease 0xab, and the value in base64.
    place = {"lease": 171, "revision": 2, "value": "/w==", "client": client}
    counts = {"waiting": 0, "other_holders": 0, "is_group": False}
    assert reported["queues"] == [{"name": "cHJpbnRlcg==", "places": [place], **counts}]  # "printer"
