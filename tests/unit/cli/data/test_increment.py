"""``paxos-rsm incr`` against a simulated server."""

from tests.unit.cli.helpers import check_refused, refused, run, shown, values


def test_prints_the_new_value(server):
    assert run("incr", "n").output == "1\n"
    assert shown("incr", "n", "-15") == {"value": -14}
    assert run("incr", "--", "-n", "-2").output == "-2\n"
    assert values(server) == {b"n": b"-14", b"-n": b"-2"}


def test_a_mistake_writes_nothing(server):
    server.put(b"text", b"many")
    assert "integer" in refused("incr", "text", code=1)
    check_refused(
        {"incr n -1.5": "integer", "incr -5": "KEY", "incr --typo -5": "KEY", "incr --typo": "option"}
    )
    assert values(server) == {b"text": b"many"}
