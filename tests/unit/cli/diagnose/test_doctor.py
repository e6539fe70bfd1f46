"""``paxos-rsm doctor``: order, output and exit codes, and what it finds in clusters with faults.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error.
"""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from examples.counter import Counter
from paxos_rsm import __version__
from paxos_rsm.cli.diagnose import cluster_check, machine_check
from paxos_rsm.cli.diagnose.cluster_check import ClusterReport
from paxos_rsm.v1 import admin_pb2 as pb
from tests.stage import settle, until
from tests.support.lost_snapshots import without_snapshots
from tests.unit.cli.helpers import refused, run, shown

WARNING = pb.Problem(text="n1 is slow", remedy="Wait", alert="PaxosSlowSyncs")
CRITICAL = pb.Problem(text="n2 is wrong", remedy="Look", alert="PaxosReplicasDiffer", critical=True)
SERVERS = [pb.ServerOverview(status=pb.StatusResponse(name=name, version="0.0.9")) for name in ("n1", "n2")]


@pytest.fixture
def findings(monkeypatch):
    """Replaces the checks by fakes.

    Returns the lists of problems and servers that they report, for the test to edit.
    """
    problems = []
    servers = list(SERVERS)

    async def ask(_endpoints, _timeout_s):
        return ClusterReport(pb.OverviewResponse(servers=servers), problems)

    monkeypatch.setattr(cluster_check, "ask_cluster", ask)
    monkeypatch.setattr(machine_check, "check_machine", lambda _: [])
    return problems, servers


def test_a_healthy_cluster_takes_one_line(findings):
    result = run("doctor")
    assert (result.exit_code, result.stdout) == (0, "Everything is well: the cluster with n1, n2\n")
    assert result.stderr == f"Version of n1, n2: 0.0.9; this command: {__version__}\n"


def test_the_round_trips_between_distant_members_are_shown(findings):
    _, servers = findings
    far = pb.MemberStatus(member_id=3, round_trip_us=225_400)
    servers[0] = pb.ServerOverview(status=pb.StatusResponse(name="n1", member_id=1, members=[far]))
    servers.append(pb.ServerOverview(status=pb.StatusResponse(name="n3", member_id=3)))
    assert run("doctor").stderr.startswith("Round trips: n1 to n3 225.4 ms\n")
    as_json = json.loads(run("doctor", "-w", "json").stdout)
    assert as_json["round_trips"] == [{"members": ["n1", "n3"], "ms": 225.4}]


def test_the_most_urgent_comes_first_and_decides_the_exit_code(findings):
    problems, servers = findings
    problems.append(WARNING)
    assert run("doctor").exit_code == 6  # only warnings
    problems.append(CRITICAL)
    result = run("doctor")
    assert result.exit_code == 1
    assert result.stdout == "critical: n2 is wrong.\n  Look.\nwarning: n1 is slow.\n  Wait.\n"

    # An unknown alert comes last.
    problems.append(pb.Problem(text="new", remedy="Read", alert="PaxosOfANewerVersion"))
    assert run("doctor").stdout.endswith("warning: new.\n  Read.\n")

    # No server answers.
    servers.clear()
    assert run("doctor").exit_code == 2


def test_json_fields_and_table_show_the_problems(findings):
    findings[0].append(WARNING)
    assert shown("doctor", code=6) == {
        "checked": ["the cluster with n1, n2"],
        "version": __version__,
        "versions": {"n1": "0.0.9", "n2": "0.0.9"},
        "problems": [
            {
                "critical": False,
                "member": "",
                "text": "n1 is slow",
                "remedy": "Wait",
                "alert": "PaxosSlowSyncs",
            }
        ],
    }
    assert '"Text" : "n1 is slow"' in run("doctor", "-w", "fields").stdout
    assert "what to do" in run("doctor", "-w", "table").stdout


def test_different_digests_are_a_note_that_keeps_the_exit_code(findings):
    problems, servers = findings
    status = pb.StatusResponse(name="n1", differs_from=["n2"], difference="slots 3 to 9\x1b[2J")
    servers[0] = pb.ServerOverview(status=status)
    result = run("doctor")
    assert (result.exit_code, result.stdout) == (0, "Digests differ: the cluster with n1, n2\n")
    assert all(word in result.stderr for word in ("note: ", "slots 3 to 9", "repair"))
    assert "\x1b" not in result.stderr
    as_json = shown("doctor")
    assert (as_json["problems"], [each["alert"] for each in as_json["notes"]]) == ([], ["PaxosStatesDiffer"])

    problems.append(WARNING)
    result = run("doctor")
    assert (result.exit_code, result.stdout) == (6, "warning: n1 is slow.\n  Wait.\n")
    assert "slots 3 to 9" in result.stderr


@pytest.mark.parametrize(
    ("field", "word"), [({"not_compared": "too slow"}, "too slow"), ({"upgrade_is_unsaved": True}, "gates")]
)
def test_other_notes_leave_stdout_and_the_exit_code_alone(findings, field, word):
    before = run("doctor").stdout
    findings[1][0] = pb.ServerOverview(status=pb.StatusResponse(name="n1", **field))
    result = run("doctor")
    assert (result.exit_code, result.stdout) == (0, before)
    assert word in result.stderr
    assert len(shown("doctor")["notes"]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("is_answered", "code"), [(False, 0), (True, 1)])
def test_different_states_change_the_exit_code_only_with_different_results(start, is_answered, code):
    members = start(3, make_machine=Counter)
    for total, member in enumerate(members):
        member.machine.load(b"%d" % total)
    if is_answered:
        assert run("submit", "1").exit_code == 0
    asyncio.run(asyncio.sleep(20))
    found = json.loads((result := run("doctor", "-w", "json")).stdout)
    alerts = {key: [each["alert"] for each in found.get(key, ())] for key in ("notes", "problems")}
    if is_answered:  # the two followers have copied the leader's state, and stand by
        assert alerts["problems"] == ["PaxosReplicasDiffer"] * 2
    else:
        assert (alerts["problems"], "PaxosStatesDiffer" in alerts["notes"]) == ([], True)
    assert result.exit_code == code, found


def test_with_machine_the_cluster_is_checked_only_if_endpoints_are_given(findings, tmp_path):
    findings[0].append(CRITICAL)
    machine = "doctor", "--machine", str(tmp_path)
    assert run(*machine).stdout == "Everything is well: this machine\n"
    assert run(*machine, "--endpoints", "127.0.0.1:1").exit_code == 1
    both = run(*machine, env={"PAXOS_RSM_ENDPOINTS": "127.0.0.1:1"})
    assert both.exit_code == 1
    assert both.stdout.endswith("No problem was found in this machine.\n")


def test_the_check_of_a_directory_says_that_it_has_run_no_code(tmp_path, monkeypatch):
    monkeypatch.setattr("paxos_rsm.cli.diagnose.machine_check.check_directory", lambda _: [])
    result = run("doctor", "--data-dir", str(tmp_path))
    assert (result.exit_code, "replay" in result.stdout, "replay" in result.stderr) == (0, False, True)


def test_a_missing_data_directory_or_certificate_is_refused(tmp_path):
    assert "there is no data directory" in refused("doctor", "--data-dir", str(tmp_path), code=3)
    assert "cannot read" in refused("doctor", "--certificate", str(tmp_path / "none"))


# ---- clusters with faults --------------------------------------------------------------------------------

QUOTA_BYTES = 50_000


def with_quota(start, size):
    """Starts a cluster with a small quota and no automatic compaction."""
    members = start(size, quota_backend_bytes=QUOTA_BYTES, auto_compaction_retention="0")
    asyncio.run(until(lambda: members[0].machine.quota_bytes == QUOTA_BYTES))
    return members


@pytest.mark.slow
def test_a_dead_leader_an_unstarted_member_and_a_nearly_full_store_are_all_reported(start):
    members = with_quota(start, 3)
    line = "doctor", "--endpoints", ",".join(each.endpoint for each in members)
    done = run(*line)
    assert (done.exit_code, done.stdout) == (0, "Everything is well: the cluster with n1, n2, n3\n")
    assert done.stderr.endswith(f"Version of n1, n2, n3, this command: {__version__}\n")

    # Causes the three faults.
    run("put", "large", stdin=bytes(int(0.9 * QUOTA_BYTES)))
    run("member", "add", "n4", "--peer-urls", "http://n4:2380", "--learner")
    asyncio.run(members[0].crash())
    asyncio.run(until(lambda: any(each.node.role == "leader" for each in members[1:])))
    asyncio.run(settle())

    # Each problem takes two lines: its text and its remedy.
    done = run(*line)
    assert done.exit_code == 1
    expected = (
        "critical: the next failure of a member stops the cluster.",
        "warning: n1 does not answer: ",
        " has never started at http://n4:2380.",
        "warning: the store has used 9",
    )
    assert done.stdout.startswith(expected[0])
    assert [each for each in expected if each not in done.stdout] == []
    assert len(done.stdout.splitlines()) == 2 * len(expected), "there is no other problem"


@pytest.mark.slow
def test_the_commands_that_the_doctor_shows_at_a_reached_quota_free_space(start):
    def compacts():
        """Runs the command in the report."""
        report = run("doctor").stdout
        assert "the store has reached its quota, so it refuses puts" in report
        done = run(*report.split("`paxos-rsm ")[1].split("`")[0].split())
        assert (done.exit_code, done.stderr) == (0, "")
        assert run("doctor").exit_code == 0

    # Old versions of a key fill the store. A compaction is enough.
    with_quota(start, 1)
    for _ in range(3):
        run("put", "a", stdin=bytes(QUOTA_BYTES // 3))
    compacts()

    # A live key fills the store. It must be deleted first.
    run("put", "b", stdin=bytes(QUOTA_BYTES))
    assert "Delete keys that are not needed" in run("doctor").stdout
    run("del", "b")
    compacts()
    assert run("put", "c", "there is space").exit_code == 0


@pytest.mark.slow
def test_diagnosis_works_with_a_password_although_there_is_no_leader(start):
    first, second = start(2)
    for line in ("user add root:secret", "user grant-role root root", "auth enable"):
        assert run(*line.split()).exit_code == 0
    asyncio.run(second.crash())
    asyncio.run(until(lambda: first.node.role != "leader"))
    options = (
        "--user",
        "root:secret",
        "--command-timeout",
        "1s",
        "--endpoints",
        f"{first.endpoint},{second.endpoint}",
    )
    for command in ("top", "doctor"):
        assert "n1 has no leader" in run(command, *options).stdout
    assert "n1" in run("status", *options).stdout
    alone = run("status", *options[:-1], first.endpoint)  # n1 names no other member without a login
    assert (alone.exit_code, "n1" in alone.stdout) == (1, True)
    assert "there is no leader" in alone.stderr


@pytest.mark.slow
@pytest.mark.parametrize(("size", "phase2", "lost"), [(3, 3, 2), (3, 1, 0), (3, 0, 2), (4, 2, 3)])
def test_status_and_doctor_use_the_quorums_of_the_servers(start, size, phase2, lost):
    members = start(size, phase2_quorum=phase2)
    endpoints = "--endpoints", ",".join(each.endpoint for each in members)
    asyncio.run(members[lost].crash())
    asyncio.run(asyncio.sleep(3))
    fails = run("put", "k", "v", *endpoints).exit_code != 0
    assert fails == (phase2 in (1, 3))
    assert run("status", *endpoints).exit_code == fails
    said = run("doctor", *endpoints).stdout
    assert ("3 are needed" in said, "next failure" in said) == (fails, not fails)


@pytest.mark.slow
def test_only_unplanned_leader_changes_count(start):
    members = start(3)
    for name in ("n2", "n3", "n1", "n3"):
        assert run("move-leader", name).exit_code == 0
        asyncio.run(settle())
    assert run("doctor").exit_code == 0
    asyncio.run(members[2].crash())
    asyncio.run(asyncio.sleep(3))
    assert [each.replica.status().failovers for each in members[:2]] == [1, 1]


@pytest.mark.slow
def test_a_member_that_keeps_losing_its_leader_is_named_and_counts_no_change(start, simulated_loop):
    *others, flapping = start(3)
    for _ in range(3):
        assert "keeps losing" not in run("doctor").stdout
        simulated_loop.network.separate([flapping.host], [each.host for each in others])
        asyncio.run(until(lambda: not flapping.replica.status().leader))
        simulated_loop.network.cuts.clear()
        asyncio.run(until(lambda: flapping.replica.status().leader))
    status, said = flapping.replica.status(), run("doctor").stdout
    assert (status.leader_changes, status.failovers) == (1, 0)
    assert "n3 keeps losing" in said
    assert "has changed" not in said


@pytest.mark.slow
@pytest.mark.parametrize("is_alone", [True, False])
def test_status_and_doctor_say_that_a_server_waits_for_a_snapshot(start, is_alone):
    members, stack = start(3), AsyncExitStack()
    waiting = asyncio.run(stack.enter_async_context(without_snapshots(members[2])))
    for member in members[:2] if is_alone else ():
        asyncio.run(member.crash())
    asyncio.run(asyncio.sleep(2))
    choices = waiting.endpoint, ",".join(each.endpoint for each in members)
    results = [run(command, "--endpoints", each) for command in ("status", "doctor") for each in choices]
    asyncio.run(stack.aclose())
    for result in results:
        said = " ".join(result.output.split())
        assert "n3 has no state, and waits for a snapshot" in said
        assert not any(wrong in said for wrong in ("started", "advertises", "does not hear", "of 5"))


@pytest.mark.slow
@pytest.mark.parametrize("with_leases", [True, False])
def test_leases_are_named_if_they_fill_the_store(start, with_leases):
    (server,) = start(1, quota_backend_bytes=1 << 20)
    run("lease", "grant", "1000")
    asyncio.run(until(lambda: server.machine.quota_bytes))

    async def fill():
        async with server.client() as kv:
            calls = (
                [kv.grant(1000) for _ in range(1500)]
                if with_leases
                else [kv.put(str(n), bytes(60_000)) for n in range(15)]
            )
            await asyncio.gather(*calls)

    asyncio.run(fill())
    said = " ".join(run("doctor").stdout.split())
    assert "quota" in said
    assert ("1,501 leases" in said, "lease revoke" in said) == (with_leases, with_leases)
