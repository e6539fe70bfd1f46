"""The error for a lock that another client holds."""

from paxos_rsm.client.coordination.hold_request import HoldRequest


def test_busy_escapes_control_characters_in_its_message_only():
    busy = HoldRequest(None, b"a\nlock").busy(b"ann\n\x1b[2J")
    assert str(busy).isprintable()
    assert r"ann\n\x1b[2J" in str(busy)
    assert (busy.name, busy.owner) == ("a\nlock", "ann\n\x1b[2J")
