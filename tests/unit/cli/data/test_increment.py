"""``paxos-rsm incr`` against a simulated server."""

from paxos_rsm.store.machine.types import DeleteRange, Put
from tests.unit.cli.helpers import check_refused, refused, run, shown, stored, submitted, values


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


def requests(server):
    return [each.WhichOneof("request") for each in submitted(server)]


def before_first_write(server, command):
    pending = [command]

    def interfere(message):
        if message.HasField("submit") and pending:
            server.execute(pending.pop())

    server.tap.reply = interfere


def test_only_a_new_counter_gets_the_ttl(server):
    server.execute(Put(b"old", b"5"))
    assert run("incr", "new", "--ttl", "1h").output == "1\n"
    assert run("incr", "new", "-3", "--ttl", "5s").output == "-2\n"
    assert run("incr", "old", "--ttl", "1h").output == "6\n"
    assert requests(server) == ["lease_grant", "txn", "txn", "txn"]
    assert 3500 < shown("ttl", "new")["ttl"] <= 3600
    assert shown("ttl", "old") == {"ttl": None}


def test_the_lease_is_revoked_if_another_client_creates_the_counter(server):
    before_first_write(server, Put(b"n", b"5"))
    assert run("incr", "n", "--ttl", "1h").output == "6\n"
    assert requests(server) == ["lease_grant", "txn", "lease_revoke", "txn"]
    assert not stored(server)[b"n"].lease


def test_a_counter_that_disappears_during_the_call_starts_again_with_the_ttl(server):
    server.execute(Put(b"n", b"5"))
    before_first_write(server, DeleteRange(b"n"))
    assert run("incr", "n", "--ttl", "1h").output == "1\n"
    assert stored(server)[b"n"].lease
