"""``paxos-rsm doctor`` on a cluster with several faults, and the secrets that its bundle must not have."""

import tarfile

from paxos_rsm import Client, __version__
from tests.integration.command_line import TIMEOUT_S, ask, printed
from tests.integration.waiting import eventually

QUOTA_BYTES = 100_000


def test_a_leader_dies_while_a_member_never_came_and_the_store_is_full(new_cluster):
    cluster = new_cluster(3, options={"quota-backend-bytes": QUOTA_BYTES})
    cluster.start()
    call = "doctor", "--endpoints", ",".join(cluster.endpoints), "--command-timeout", f"{TIMEOUT_S}s"
    done = ask(cluster, *call)
    assert (done.returncode, done.stdout) == (0, b"Everything is well: the cluster with n1, n2, n3\n")
    assert done.stderr.decode().endswith(f"Version of n1, n2, n3, this command: {__version__}\n")

    awaited = cluster.add()
    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        kv.put("large", b"x" * int(0.9 * QUOTA_BYTES))
        kv.member_add(awaited.peer_url, learner=True)
    leader = cluster.wait_for_leader(TIMEOUT_S)
    cluster[leader].kill()

    expected = (
        "critical: the next failure of a member stops the cluster.",
        f"warning: {leader} does not answer: ",
        f" has never started at {awaited.peer_url}.",
        "warning: the store has used 9",
    )

    def said():
        """Returns the report if it has these problems and no other."""
        report = ask(cluster, *call).stdout.decode()
        is_complete = all(each in report for each in expected) and len(report.splitlines()) == 2 * len(
            expected
        )
        return report if is_complete else ""

    assert eventually(said, f"report with {expected}").startswith(expected[0])
    assert ask(cluster, *call).returncode == 1


def test_the_commands_that_the_doctor_shows_at_a_reached_quota_free_space(new_cluster):
    cluster = new_cluster(1, options={"quota-backend-bytes": QUOTA_BYTES})
    cluster.start()

    def compacts():
        """Runs the command in the report."""
        report = ask(cluster, "doctor").stdout.decode()
        assert "the store has reached its quota, so it refuses puts" in report
        printed(cluster, *report.split("`paxos-rsm ")[1].split("`")[0].split())
        assert ask(cluster, "doctor").returncode == 0

    with Client(cluster.endpoints, timeout_s=TIMEOUT_S) as kv:
        for _ in range(3):
            kv.put("a", bytes(QUOTA_BYTES // 3))
        compacts()
        kv.put("b", bytes(QUOTA_BYTES))
        assert "Delete keys that are not needed" in ask(cluster, "doctor").stdout.decode()
        kv.delete("b")
        compacts()
        kv.put("c", "there is space")


SECRET = "recognisable"


def test_a_support_bundle_has_no_secrets(new_cluster, tmp_path):
    cluster = new_cluster(
        1,
        tls=True,
        environment={"PYTEST_PASSWORD": f"{SECRET}-environment"},
        options={
            "initial-cluster-token": f"{SECRET}-token",
            "warning-unary-request-duration": "1ms",
            "bcrypt-cost": 4,
        },
    )
    cluster.start()
    (server,) = cluster
    password = f"{SECRET}-password"
    tls = "--cacert", str(cluster.certificates / "ca.crt"), "--command-timeout", f"{TIMEOUT_S}s"
    user = *tls, "--user", f"root:{password}"
    lease = printed(cluster, "lease", "grant", "600", *tls).split()[1].decode()
    printed(cluster, "put", f"{SECRET}-lock/{lease}", f"{SECRET}-value", "--lease", lease, *tls)

    def is_key_logged():
        """Writes a value that takes more than a millisecond, unless the machine is very quick."""
        printed(cluster, "put", f"{SECRET}-key", SECRET * 10_000, "--lease", lease, *tls)
        return SECRET in server.log()

    eventually(is_key_logged, "slow request in the log, with its key")
    printed(cluster, "user", "add", f"root:{password}", *tls)
    printed(cluster, "auth", "enable", *tls)

    bundle, private_key = tmp_path / "case.tar.gz", cluster.certificates / "server.key"
    logs = "--log", str(cluster.directory / "n1.log"), "--log", str(private_key)
    done = ask(cluster, "doctor", "--bundle", str(bundle), *logs, *user)
    assert done.returncode == 0, done.stdout.decode()
    assert bundle.stat().st_mode & 0o777 == 0o600
    with tarfile.open(bundle) as archive:
        files = {each.name: archive.extractfile(each).read() for each in archive}
    assert set(files) == {
        f"case/{name}"
        for name in (
            "problems.json",
            "versions.json",
            "overview.json",
            "settings/n1.json",
            "metrics/n1.txt",
            "logs/1-n1.log",
            "logs/2-server.key",
        )
    }
    assert b"etcd_server_has_leader 1.0" in files["case/metrics/n1.txt"]
    assert b'"bcrypt-cost": "4"' in files["case/settings/n1.json"]
    assert b"slow request" in files["case/logs/1-n1.log"]
    secret_line = private_key.read_bytes().splitlines()[1]
    assert [name for name, data in files.items() if SECRET.encode() in data or secret_line in data] == []


def test_without_a_leader_a_password_is_no_obstacle(new_cluster):
    cluster = new_cluster(3)
    cluster.start()
    for call in ("user add root:secret", "user grant-role root root", "auth enable"):
        assert ask(cluster, *call.split(), "--command-timeout", f"{TIMEOUT_S}s").returncode == 0
    cluster["n2"].kill()
    cluster["n3"].kill()
    for command in ("top", "doctor"):
        call = command, "--user", "root:secret", "--command-timeout", "1s"
        eventually(
            lambda call=call: b"n1 has no leader" in ask(cluster, *call).stdout, f"answer of {command}"
        )
    assert b"n1" in ask(cluster, "status", "--user", "root:secret").stdout
