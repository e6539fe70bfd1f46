import asyncio
from unittest.mock import Mock

from paxos_rsm._proto import kv_pb2 as pb
from paxos_rsm.cli import lease as lease_module
from paxos_rsm.codec.services import message_types
from paxos_rsm.ground import lease_ids
from tests.unit.cli.fake_client import FakeClient
from tests.unit.cli.helpers import refused, run, shown


def test_grant_prints_its_number(client):
    result = run("lease", "grant", "100", "--id", "ff")
    assert (result.exit_code, result.stdout) == (0, "lease 00000000000000ff granted with TTL(100s)\n")
    number = int(run("lease", "grant", "5").stdout.split()[1], 16)
    assert 0 < number < 2**53
    assert client.machine.lease_ids() == sorted([255, number])
    again = refused("lease", "grant", "100", "--id", "ff", code=1)
    assert again == "Error: etcdserver: lease already exists\n"


def test_grant_draws_again_if_its_id_is_taken(client, monkeypatch):
    run("lease", "grant", "100", "--id", "1")
    monkeypatch.setattr(lease_ids._RANDOM, "randint", Mock(side_effect=[1, 2]))
    assert shown("lease", "grant", "100")["ID"] == 2


def test_grant_in_other_forms(client):
    header = {"cluster_id": 11, "member_id": 22, "revision": 1, "raft_term": 33}
    assert shown("lease", "grant", "100", "--id", "ff") == {**header, "ID": 255, "TTL": 100, "Error": ""}
    told = run("lease", "-w", "fields", "grant", "100", "--id", "fe").stdout
    assert told.endswith('"ID" : 254\n"TTL" : 100\n'), "global options may stand after the group, too"


def test_hex_prints_ids_as_other_commands_take_them(client):
    granted = shown("lease", "grant", "100", "--id", "ff", "--hex")
    assert (granted["ID"], granted["member_id"], granted["TTL"]) == ("00000000000000ff", "16", 100)
    run("put", "k", "v", "--lease", granted["ID"])
    assert shown("get", "k", "--hex")["kvs"][0]["lease"] == granted["ID"]
    fields = run("get", "k", "--hex", "-w", "fields").stdout
    assert '"ClusterID" : b\n' in fields
    assert '"Lease" : 00000000000000ff\n' in fields
    assert "\\x6b" in run("get", "k", "--hex", "-w", "table").stdout


def test_a_decimal_id_gets_a_hint(client):
    assert "-w json, write 0010000000000000" in run("lease", "revoke", str(2**52)).stderr
    assert "Warning" not in run("lease", "revoke", "0012345678901234").stderr


def test_revoke_takes_the_keys_with_it(client):
    run("lease", "grant", "100", "--id", "ff")
    run("put", "k", "v", "--lease", "ff")
    assert run("lease", "revoke", "ff").stdout == "lease 00000000000000ff revoked\n"
    assert not client.stored()
    gone = refused("lease", "revoke", "ff", code=1)
    assert gone == "Error: etcdserver: requested lease not found\n"


def test_keep_alive_once(client):
    run("lease", "grant", "100", "--id", "ff")
    result = run("lease", "keep-alive", "ff", "--once")
    assert (result.exit_code, result.stdout) == (0, "lease 00000000000000ff keepalived with TTL(100)\n")
    told = shown("lease", "keep-alive", "ff", "--once")
    assert (told["ID"], told["TTL"], told["member_id"]) == (255, 100, 22)
    gone = refused("lease", "keep-alive", "fe", "--once", code=1)
    assert gone == "Error: etcdserver: requested lease not found\n"


def test_keep_alive_goes_on_until_it_is_gone(client, monkeypatch):
    run("lease", "grant", "90", "--id", "ff")
    pauses = []

    async def sleep(seconds):
        pauses.append(seconds)
        if len(pauses) == 3:
            revoke = pb.KvCommand(lease_revoke=pb.LeaseRevokeRequest(ID=255))
            await FakeClient("h:1").submit(revoke.SerializeToString())

    monkeypatch.setattr(asyncio, "sleep", sleep)
    result = run("lease", "keep-alive", "ff")
    assert result.exit_code == 0
    assert result.stdout == "lease 00000000000000ff keepalived with TTL(90)\n" * 3 + (
        "lease 00000000000000ff expired or revoked.\n"
    )
    assert pauses == [30.0, 30.0, 30.0]


def test_time_to_live(monkeypatch):
    def ask_any(_settings, method, **fields):
        keys = [b"a", b"b"] if fields["keys"] else []
        return message_types(method)[1](ID=fields["ID"], TTL=7, grantedTTL=9, keys=keys)

    monkeypatch.setattr(lease_module, "ask_any", ask_any)
    line = "lease 00000000000000ff granted with TTL(9s), remaining(7s)"
    assert run("lease", "timetolive", "ff").stdout == f"{line}\n"
    assert run("lease", "timetolive", "ff", "--keys").stdout == f"{line}, attached keys([a b])\n"
