"""``paxos-rsm lease``. Lease IDs are hexadecimal on the command line, so ``ff`` is 255.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error. ``interrupted`` runs a command until Ctrl-C, which exits with 5.
"""

import asyncio
from unittest.mock import Mock

import pytest

from paxos_rsm.store.locking import lease_ids
from tests.unit.cli.helpers import interrupted, refused, run, shown, stored

pytestmark = pytest.mark.slow


def test_grant_prints_the_given_or_a_random_id_and_refuses_a_duplicate(server):
    result = run("lease", "grant", "100", "--id", "ff")
    assert (result.exit_code, result.stdout) == (0, "lease 00000000000000ff granted with TTL(100s)\n")
    number = int(run("lease", "grant", "5").stdout.split()[1], 16)
    assert 0 < number < 2**53  # exact as a number in JSON
    assert server.machine.lease_ids() == sorted([255, number])
    again = refused("lease", "grant", "100", "--id", "ff", code=1)
    assert again == "Error: etcdserver: lease already exists\n"


def test_grant_draws_again_if_its_id_is_taken(server, monkeypatch):
    run("lease", "grant", "100", "--id", "1")
    monkeypatch.setattr(lease_ids._RANDOM, "randint", Mock(side_effect=[1, 2]))
    assert shown("lease", "grant", "100")["ID"] == 2


def test_grant_in_json_and_fields(server):
    header = {"cluster_id": server.config.cluster_id, "member_id": server.config.member_id, "revision": 1}
    header["raft_term"] = server.replica.status().ballot.round
    assert shown("lease", "grant", "100", "--id", "ff") == {**header, "ID": 255, "TTL": 100, "Error": ""}
    reported = run("lease", "-w", "fields", "grant", "100", "--id", "fe").stdout
    assert reported.endswith('"ID" : 254\n"TTL" : 100\n'), "global options may stand after the group, too"


def test_hex_prints_ids_as_other_commands_take_them(server):
    granted = shown("lease", "grant", "100", "--id", "ff", "--hex")
    assert (granted["ID"], granted["TTL"]) == ("00000000000000ff", 100)
    assert granted["member_id"] == f"{server.config.member_id:x}"
    run("put", "k", "v", "--lease", granted["ID"])
    assert shown("get", "k", "--hex")["kvs"][0]["lease"] == granted["ID"]
    fields = run("get", "k", "--hex", "-w", "fields").stdout
    assert f'"ClusterID" : {server.config.cluster_id:x}\n' in fields
    assert '"Lease" : 00000000000000ff\n' in fields
    assert "\\x6b" in run("get", "k", "--hex", "-w", "table").stdout


def test_a_decimal_id_gets_a_hint(server):
    """2**52 looks like an ID copied from JSON, so the error shows its hexadecimal spelling."""
    assert "-w json, write 0010000000000000" in run("lease", "revoke", str(2**52)).stderr
    assert "Warning" not in run("lease", "revoke", "0012345678901234").stderr


@pytest.mark.parametrize("number", [2**52, 98_765_432_101_234, 98_765_432_101])
def test_every_command_warns_of_a_decimal_id(server, number):
    text = f" {number}\r"
    for line, stdin in (
        *((["lease", name, text], "") for name in ("revoke", "timetolive", "keep-alive")),
        (["put", "k", "v", "--lease", text], ""),
        (["txn"], f'lease("k") = " {number}"\n\n\n\n'),
        (["txn"], f"\nput k v --lease {number}\n\n\n"),
        (["lease", "grant", "5", "--id", text], ""),
    ):
        assert run(*line, stdin=stdin).stderr.count(f"write {number:016x}") == 1, (line, stdin)


def test_a_decimal_id_that_is_too_long_for_hexadecimal_is_translated_in_a_comparison(server):
    assert f"write {2**62:x}" in refused("txn", stdin=f'lease("k") = "{2**62}"\n\n\n\n', code=3)


def test_revoke_takes_the_keys_with_it(server):
    run("lease", "grant", "100", "--id", "ff")
    run("put", "k", "v", "--lease", "ff")
    assert run("lease", "revoke", "ff").stdout == "lease 00000000000000ff revoked\n"
    assert not stored(server)
    gone = refused("lease", "revoke", "ff", code=1)
    assert gone == "Error: etcdserver: requested lease not found\n"


def test_revoke_takes_several_leases_and_continues_after_a_missing_one(server):
    for number in "abcde":
        run("lease", "grant", "100", "--id", number)
    both = run("lease", "revoke", "a", "b", "a")
    assert (both.exit_code, both.stdout.count("revoked")) == (0, 2)
    partly = run("lease", "revoke", "c", "a", "d")
    assert (partly.exit_code, server.machine.lease_count) == (1, 1)
    assert "000000000000000a" in partly.stderr
    assert shown("lease", "revoke", "e")["header"]["member_id"] == server.config.member_id


def test_keep_alive_once(server):
    run("lease", "grant", "100", "--id", "ff")
    result = run("lease", "keep-alive", "ff", "--once")
    assert (result.exit_code, result.stdout) == (0, "lease 00000000000000ff keepalived with TTL(100)\n")
    reported = shown("lease", "keep-alive", "ff", "--once")
    assert (reported["ID"], reported["TTL"], reported["member_id"]) == (255, 100, server.config.member_id)
    gone = refused("lease", "keep-alive", "fe", "--once", code=1)
    assert gone == "Error: etcdserver: requested lease not found\n"


def test_keep_alive_renews_until_the_lease_is_revoked(server):
    async def revoke():
        await asyncio.sleep(2.5)  # renewals come after 0, 1 and 2 seconds
        await server.call("Lease/LeaseRevoke ID: 255")
        await asyncio.sleep(1)

    run("lease", "grant", "3", "--id", "ff")
    result = interrupted("lease", "keep-alive", "ff", meanwhile=revoke)
    assert result.exit_code == 0
    assert result.stdout == "lease 00000000000000ff keepalived with TTL(3)\n" * 3 + (
        "lease 00000000000000ff expired or revoked.\n"
    )


def test_time_to_live(server):
    run("lease", "grant", "9", "--id", "ff")
    for key in "ab":
        run("put", key, "v", "--lease", "ff")
    asyncio.run(asyncio.sleep(1.5))
    line = "lease 00000000000000ff granted with TTL(9s), remaining(7s)"  # 7.5 s, rounded down
    assert run("lease", "timetolive", "ff").stdout == f"{line}\n"
    assert run("lease", "timetolive", "ff", "--keys").stdout == f"{line}, attached keys([a b])\n"


def test_ttl_prints_the_remaining_seconds_of_a_key(server):
    run("put", "empty", "")
    run("put", "brief", "v", "--ttl", "5")
    assert (run("ttl", "empty").output, shown("ttl", "empty")) == ("permanent\n", {"ttl": None})
    asyncio.run(asyncio.sleep(2))
    assert run("ttl", "brief").output in ("2\n", "3\n")
    asyncio.run(asyncio.sleep(5))
    assert "does not exist" in refused("ttl", "brief", code=1)
