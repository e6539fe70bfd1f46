"""The bank example on real servers: kills, TLS, upgrades and recovery."""

import ssl
import subprocess
from urllib.request import urlopen

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from tests.integration.command_line import ask, command, restore
from tests.integration.processes import check_one_sentence, ended_server
from tests.integration.services.bank import (
    CLASS,
    COMPATIBLE_VERSION_2,
    NEW_FIELD,
    OWN_DUMP,
    VERSION_2,
    BankStub,
    balance,
    deposit,
    pb,
    release,
)
from tests.integration.services.kills import LeaderKills
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

CREDIT = "self.cents[request.name] += request.cents"
WITH_BONUS = COMPATIBLE_VERSION_2 | NEW_FIELD | {CREDIT: f"{CREDIT} + request.bonus"}
RAISING = {CREDIT: f"assert request.cents != 13; {CREDIT}"}
GATED_FIX = COMPATIBLE_VERSION_2 | {
    CREDIT: f"assert request.cents != 13 or self.cluster_version >= 2; {CREDIT}"
}


@pytest.fixture
def new_bank(new_cluster, tmp_path):
    def start(size, edits=None, **options):
        cluster = new_cluster(
            size, machine="bank:Bank", environment=release(tmp_path / "first", edits), **options
        )
        cluster.start(timeout_s=TIMEOUT_S)
        return cluster

    return start


def agreed_balance(cluster):
    eventually(lambda: same_state(cluster), "equal states")
    (cents,) = {balance(server) for server in cluster.running}
    return cents


def test_no_call_is_lost_or_repeated_when_the_leader_is_killed(new_bank):
    LeaderKills(new_bank(3)).run(kills=3)


def test_tls_reflection_health_and_metrics(new_bank):
    cluster = new_bank(1, tls=True)
    ca, address = cluster.certificates / "ca.crt", f"127.0.0.1:{cluster['n1'].client_port}"
    with grpc.secure_channel(address, grpc.ssl_channel_credentials(ca.read_bytes())) as channel:
        assert BankStub(channel).Deposit(pb.DepositRequest(cents=5), timeout=TIMEOUT_S).cents == 5
        reflection = ProtoReflectionDescriptorDatabase(channel)
        assert "bank.Bank" in reflection.get_services()
        assert reflection.FindFileContainingSymbol("bank.Bank").name == "bank.proto"
        health = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(service="bank.Bank"))
        assert health.status == health.SERVING
    with urlopen(f"https://{address}/metrics", context=ssl.create_default_context(cafile=ca)) as page:
        assert (
            b'grpc_code="OK",grpc_method="Deposit",grpc_service="bank.Bank",grpc_type="unary"} 1'
            in page.read()
        )


@pytest.mark.upgrade
def test_a_gated_fix_can_be_installed_member_by_member(new_bank, tmp_path):
    cluster, fixed = new_bank(3, RAISING), release(tmp_path / "fixed", GATED_FIX)
    for server in cluster:
        assert [deposit(each, 13) for each in cluster] == ["UNKNOWN"] * 3
        assert server.terminate(TIMEOUT_S) == 0
        server.environment |= fixed
        cluster.start(timeout_s=TIMEOUT_S)
    eventually(lambda: deposit(cluster["n1"], 13) == 13, "version 2")
    assert agreed_balance(cluster) == 13


@pytest.mark.upgrade
def test_any_fix_can_be_installed_after_all_members_have_stopped_at_one_slot(new_bank, tmp_path):
    cluster, fixed = new_bank(3, RAISING), release(tmp_path / "fixed")
    assert [deposit(cluster["n1"], cents) for cents in (1, 13)] == [1, "UNKNOWN"]
    eventually(lambda: same_state(cluster), "equal slots")
    assert set(cluster.terminate(TIMEOUT_S).values()) == {0}
    for server in cluster:
        server.environment |= fixed
    cluster.start(timeout_s=TIMEOUT_S)
    assert deposit(cluster["n2"], 13) == agreed_balance(cluster) == 14


@pytest.mark.upgrade
def test_a_new_member_a_rescue_and_a_restore_with_newer_code(new_bank, new_cluster, tmp_path):
    cluster, newer = new_bank(1), release(tmp_path / "newer", WITH_BONUS)
    first = cluster["n1"]
    assert deposit(first, key="k", bonus=100) == 1
    assert ask(cluster, "snapshot", "save", str(tmp_path / "bank.db")).returncode == 0

    with cluster.client(timeout_s=TIMEOUT_S) as client:
        second = cluster.add()
        client.member_add(second.peer_url)
    second.environment |= newer
    cluster.start(timeout_s=TIMEOUT_S)
    assert deposit(second, bonus=100) == agreed_balance(cluster) == 2

    cluster.remove("n2")
    assert first.terminate(TIMEOUT_S) == 0
    first.environment |= newer
    first.flags += ["--force-new-cluster", "--yes"]
    cluster.start(timeout_s=TIMEOUT_S)
    assert [deposit(first, key="k", bonus=100), deposit(first, bonus=100)] == [1, 103]

    restored = new_cluster(1, machine="bank:Bank", environment=newer)
    restore(restored, restored["n1"], tmp_path / "bank.db")
    restored.start(timeout_s=TIMEOUT_S)
    assert [deposit(restored["n1"], key="k", bonus=100), deposit(restored["n1"], bonus=100)] == [1, 102]


def test_a_backup_dumps_once_and_replay_prints_text(new_bank, tmp_path):
    printing = {"return json.dumps": "print('dumping', self.cents['ann'], flush=True); return json.dumps"}
    cluster = new_bank(1, OWN_DUMP | printing)
    (server,) = cluster
    assert deposit(server, 5) == 5
    eventually(lambda: "took a snapshot" in server.log(), "first snapshot")
    before = server.log().count("dumping 5")
    assert ask(cluster, "snapshot", "save", str(tmp_path / "bank.db")).returncode == 0
    assert server.log().count("dumping 5") == before + 1
    assert deposit(server, 2) == 7
    server.kill()
    replay = command("replay", str(server.data_dir), "--machine", "bank:Bank")
    output = subprocess.check_output(replay, env=server.environment, text=True)
    assert '> bank.Bank/Deposit {name: "ann" cents: 2}' in output
    assert '< {name: "ann" cents: 7}' in output


def test_a_refused_start_leaves_the_data_usable(new_bank, tmp_path):
    cluster = new_bank(1, VERSION_2)
    (server,), right = cluster, dict(cluster["n1"].environment)
    assert deposit(server) == 1
    server.kill()
    raw = {CLASS: "from examples.counter import Counter as Bank\nclass Unused:\n"}
    for refusal, edits in {
        "belongs to a gRPC service": raw,
        "needs version 2": {},
        "in bank,": VERSION_2 | RAISING,
        "in bank_pb2": VERSION_2 | NEW_FIELD,
    }.items():
        server.environment |= release(tmp_path / refusal, edits)
        before = server.log()
        server.start()
        assert refusal in check_one_sentence(ended_server(server, before))
    server.environment = right
    cluster.start(timeout_s=TIMEOUT_S)
    assert balance(server) == 1


@pytest.mark.parametrize("code", ["json.loads(state)", "self.delayed[0][0] if self.delayed else None"])
def test_the_earlier_release_starts_after_one_that_fails_before_its_first_slot(new_bank, tmp_path, code):
    cluster = new_bank(1, OWN_DUMP)
    (server,), earlier = cluster, dict(cluster["n1"].environment)
    assert deposit(server) == 1
    assert server.terminate(TIMEOUT_S) == 0
    server.environment |= release(tmp_path / "bad", OWN_DUMP | {code: "[][0]"})
    server.start()
    assert server.wait(TIMEOUT_S) != 0
    assert "IndexError" in server.log()
    server.environment = earlier
    cluster.start(timeout_s=TIMEOUT_S)
    assert deposit(server) == 2


def test_the_refusal_of_a_fix_leads_to_a_start_and_the_own_log_follows_the_level(new_bank, tmp_path):
    def start_and_fail():
        server.start()
        assert server.wait(TIMEOUT_S) != 0
        return server.log().splitlines()[-1]

    line = "        self.cents[request.name] += request.cents\n"
    logs = {"import grpc\n": "import grpc, logging\n"}
    fails = f"        logging.getLogger(__name__).info('my own line')\n        if request.cents == 7: open('')\n{line}"
    cluster = new_bank(1, logs | {line: fails})
    (server,) = cluster
    assert deposit(server) == 1
    eventually(lambda: "took a snapshot" in server.log(), "first snapshot")
    assert deposit(server) == 2
    assert deposit(server, 7) in ("UNKNOWN", "UNAVAILABLE")
    assert server.wait(TIMEOUT_S) != 0
    assert "my own line" in server.log()
    assert "FileNotFoundError" in start_and_fail()  # as after a restart by systemd
    server.environment |= release(tmp_path / "fixed")
    refusal = start_and_fail()
    assert "set code_version = 2 and oldest_compatible_version = 1" in refusal
    server.environment |= release(tmp_path / "promised", COMPATIBLE_VERSION_2)
    cluster.start(timeout_s=TIMEOUT_S)
    assert balance(server) == 9
