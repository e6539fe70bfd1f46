"""The secrets that the bundle of ``paxos-rsm doctor`` must not have."""

import tarfile

from paxos_rsm.cli.failures import EXIT_WARNINGS
from tests.integration.command_line import TIMEOUT_S, ask, printed
from tests.integration.waiting import eventually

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

    # Puts the secret into keys, values, the log and a password.
    lease = printed(cluster, "lease", "grant", "600", *tls).split()[1].decode()
    printed(cluster, "put", f"{SECRET}-lock/{lease}", f"{SECRET}-value", "--lease", lease, *tls)

    def is_key_logged():
        """Writes a value that takes more than a millisecond, unless the machine is very quick."""
        printed(cluster, "put", f"{SECRET}-key", SECRET * 10_000, "--lease", lease, *tls)
        return SECRET in server.log()

    eventually(is_key_logged, "slow request in the log, with its key")
    printed(cluster, "user", "add", f"root:{password}", *tls)
    printed(cluster, "auth", "enable", *tls)

    # Creates a bundle, even with a private key among the logs.
    bundle, private_key = tmp_path / "case.tar.gz", cluster.certificates / "server.key"
    logs = "--log", str(cluster.directory / "n1.log"), "--log", str(private_key)
    done = ask(cluster, "doctor", "--bundle", str(bundle), *logs, *user)
    assert done.returncode in (0, EXIT_WARNINGS), done.stdout.decode()  # the disk may be slow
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

    # No file has the secret or the private key.
    secret_line = private_key.read_bytes().splitlines()[1]
    assert [name for name, data in files.items() if SECRET.encode() in data or secret_line in data] == []


def test_a_second_cluster_is_named_although_it_refuses_the_user(new_cluster):
    protected, other = new_cluster(1), new_cluster(1)
    protected.start()
    other.start()
    for line in ("user add root:secret", "auth enable"):
        assert ask(protected, *line.split()).returncode == 0
    both = ",".join([*protected.endpoints, *other.endpoints])
    for login in ((), ("--user", "root:wrong")):
        done = ask(other, "doctor", "--endpoints", both, "--command-timeout", "60s", *login)
        assert (done.returncode, b"2 different clusters" in done.stdout) == (1, True)
        assert b"network" not in done.stdout
