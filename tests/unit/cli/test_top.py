"""``top`` without a terminal. With one, it is part of tests/integration/test_command_line.py."""

import pytest

from paxos_rsm.client import MemberStatus, Overview, ServerOverview
from paxos_rsm.client.overview import Place, QueueOverview
from tests.unit.cli.fake_client import FakeClient
from tests.unit.cli.helpers import run, shown

OVERVIEW = Overview(
    "n1",
    (ServerOverview(MemberStatus("n1", 1, "a:1", "leader", "n1", revision=7), ("n1",)),),
    queues=(QueueOverview(b"printer", (Place(0xAB, 5, b"\xff"),), 0),),
)


@pytest.fixture(autouse=True)
def overview(client: type[FakeClient], monkeypatch: pytest.MonkeyPatch) -> None:
    async def told(self: FakeClient) -> Overview:
        return OVERVIEW

    monkeypatch.setattr(client, "overview", told)


def test_without_a_terminal_it_prints_once_and_without_colours() -> None:
    for line in (("top",), ("top", "--once")):
        result = run(*line)
        assert result.exit_code == 0
        assert result.stdout.startswith("1 member, n1 leads, revision 7 ")
        assert "printer  held by \\xff" in result.stdout
        assert "\x1b" not in result.stdout


def test_json_has_everything_with_bytes_as_in_other_commands() -> None:
    told = shown("top")
    assert told["servers"][0]["status"]["revision"] == 7
    client = {"address": "", "user": ""}
    place = {"lease": 171, "revision": 5, "value": "/w==", "client": client}
    assert told["queues"] == [{"name": "cHJpbnRlcg==", "places": [place], "waiting": 0}]
