"""Real servers report states that differ, and report nothing about the examples."""

import json
import sys
from itertools import count, islice

import pytest

from examples.sqlite import sql
from paxos_rsm.services.messages.calls import encode_call
from tests.integration.command_line import ask
from tests.integration.comparisons import check_no_finding, gauges, get, wait_for_comparison
from tests.integration.services import bank
from tests.integration.waiting import TIMEOUT_S, eventually, status_now
from tests.manual import blocks
from tests.support.forms import short_or_long

DEPOSIT = "        self.cents[request.name] += request.cents\n"
WITH_LOCAL_FEE = {
    "import grpc\n": "import os\nimport grpc\n",
    DEPOSIT: f'{DEPOSIT}        self.cents["fees"] += int(os.environ.get("FEE", "1"))\n',
}
WITH_MANY_ACCOUNTS = {
    DEPOSIT: f"{WITH_LOCAL_FEE[DEPOSIT]}        self.cents.update(dict.fromkeys(map(str, range(30_000)), 0))\n",
}


def test_a_difference_in_an_own_dump_is_only_reported(new_cluster, tmp_path):
    environment = bank.release(tmp_path / "code", bank.OWN_DUMP | WITH_LOCAL_FEE)
    cluster = new_cluster(machine="bank:Bank", environment=environment)
    kept, _, odd = cluster
    odd.environment["FEE"] = "2"
    cluster.start(timeout_s=TIMEOUT_S)
    assert [bank.deposit(each) for each in cluster] == [1, 2, 3]
    eventually(lambda: gauges(cluster, "differing") == [1, 1, 2], "finding")
    eventually(lambda: all("differs from" in log for log in cluster.logs().values()), "warning in each log")
    assert all("Deposit" in log for log in cluster.logs().values())
    status = ask(cluster, "status")
    assert (status.returncode, b"n3 differs" in status.stderr) == (0, True)
    doctor = json.loads(ask(cluster, "doctor", "-w", "json").stdout)
    for report in (doctor, json.loads(get(kept, "/overview"))):
        (text,) = [each["text"] for each in report["notes"] if each.get("alert") == "PaxosStatesDiffer"]
        assert all(word in text for word in ("n3 differs", "slots", "Deposit"))
        assert not [each for each in report.get("problems", ()) if "Differ" in each.get("alert", "")]

    cluster.restart(timeout_s=TIMEOUT_S)
    eventually(lambda: gauges(cluster, "differing") == [1, 1, 2], "finding after the restart")
    assert [get(each, "/readyz") for each in cluster] == ["ok\n"] * 3
    assert [bank.balance(each, "fees") for each in cluster] == [3, 3, 6]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux hashes in a child")
def test_a_declared_state_is_repaired_however_long_its_hash_takes(new_cluster, tmp_path):
    environment = bank.release(tmp_path / "code", WITH_LOCAL_FEE | WITH_MANY_ACCOUNTS)
    cluster = new_cluster(machine="bank:Bank", environment=environment | {"PAXOS_RSM_COMPARE_STATES_MS": "1"})
    kept, _, odd = cluster
    odd.environment["FEE"] = "2"
    cluster.start(timeout_s=TIMEOUT_S)
    bank.deposit(kept)
    eventually(lambda: status_now(odd).stand_by_ms and "installed a snapshot" in odd.log(), "repair")
    assert not any(status_now(each).not_compared for each in cluster)
    assert bank.balance(kept, "fees") == 1
    assert ask(cluster, "state", "--diff").returncode == 0
    problems = json.loads(ask(cluster, "doctor", "-w", "json").stdout)["problems"]
    (problem,) = [each for each in problems if each.get("alert") == "PaxosReplicasDiffer"]
    assert ("n3" in problem["text"], "answers calls again" in problem["remedy"]) == (True, True)


def bank_calls(number):
    name = f"account {-number}"
    deposit = bank.pb.DepositRequest(name=name, cents=5)
    transfer = bank.pb.TransferRequest(source=name, target="bob", cents=1, delay_ms=20 + number % 2 * 10**7)
    service = bank.pb.DESCRIPTOR.services_by_name["Bank"].full_name
    return [
        encode_call(
            f"/{service}/{method}", request.SerializeToString(), [("idempotency-key", f"{method}{number}")]
        )
        for method, request in (("Deposit", deposit), ("Transfer", transfer))
    ]


def queue_commands(number):
    return [b"put a", b"put b", b"take %d" % (20 + number % 2 * 10**7)]


def sql_commands(number):
    create = ("create table if not exists stock (item text primary key, count integer)",)
    insert = ("insert into stock values (?, ?)", f"{-number}" * 500, number)
    return [sql(create, insert), sql(("delete from stock where count = ?", number // 2 - 1))]


def lines(number):
    return [b"key%d=%d" % (number % 3, number)]


EMBEDDED = "tests.integration.cluster.journal:Journal"
EXAMPLES = {
    EMBEDDED: lines,
    "bank:Bank": bank_calls,
    "examples.work_queue:WorkQueue": queue_commands,
    "examples.sqlite:Database": sql_commands,
    "examples.on_disk:Table": lines,
    "journal:Journal": lines,
}


@pytest.mark.parametrize("machine", short_or_long([EMBEDDED], list(EXAMPLES)))
def test_a_correct_machine_has_no_finding_after_a_kill_a_restart_and_a_replacement(
    new_cluster, tmp_path, machine
):
    environment = bank.release(tmp_path / "code") | {"ON_DISK_CACHE": str(tmp_path / "cache")}
    [journal] = blocks("docs/machines/raw.md", begin="## Write a large state in chunks")
    (tmp_path / "code" / journal.file).write_text(journal.text)
    if machine == EMBEDDED:
        cluster = new_cluster(4, command=[sys.executable, "-m", EMBEDDED.partition(":")[0]])
    else:
        cluster = new_cluster(4, machine=machine, environment=environment)
    cluster.start(timeout_s=TIMEOUT_S)
    client, numbers = cluster.client(timeout_s=TIMEOUT_S), count()

    def write():
        for number in islice(numbers, 4):
            for command in EXAMPLES[machine](number):
                assert b"error" not in client.submit(command)

    # At the end, each of the four members has come to its state in another way.
    _, killed, restarted, replaced = cluster
    for server, stop in ((killed, killed.kill), (restarted, restarted.terminate), (replaced, replaced.kill)):
        write()
        stop()
        write()
        if server is replaced:
            server.wipe()
            eventually(
                lambda: ask(cluster, "member", "replace", replaced.name).returncode == 0, "replacement"
            )
        cluster.start(timeout_s=TIMEOUT_S)
    eventually(lambda: not any(each.learner for each in client.members()), "promotion")
    wait_for_comparison(cluster, write)
    check_no_finding(cluster)
