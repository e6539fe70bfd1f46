"""``paxos-rsm cert`` creates a CA, and certificates for servers and users.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
"""

from pathlib import Path

from paxos_rsm.net.tls.tls import Tls, names_of, own_certificate
from tests.unit.cli.helpers import refused, run


def test_cert_creates_a_ca_and_certificates_and_a_later_run_reuses_the_ca(tmp_path):
    to = "--to", str(tmp_path / "certs")
    made = run("cert", "db1,127.0.0.1", "*.db.example", "--user", "app", *to)
    names = [Path(line).name for line in made.stdout.splitlines()]
    assert names == ["ca.crt", "db1.crt", "db.example.crt", "app.crt"], made.output

    # The files are valid for a server and for a client.
    files = tmp_path / "certs"
    server = Tls(ca_file=files / "ca.crt", cert_file=files / "db1.crt", key_file=files / "db1.key")
    assert names_of(own_certificate(server)) == ["db1", "127.0.0.1"]
    Tls(files / "ca.crt", files / "app.crt", files / "app.key").for_client()

    # A second run renews only the certificate of db1.
    before = (files / "ca.crt").read_bytes(), (files / "db1.crt").read_bytes()
    assert Path(run("cert", "db1", "--days", "9", *to).stdout.strip()).name == "db1.crt"
    assert (files / "ca.crt").read_bytes() == before[0], "the authority is reused"
    assert (files / "db1.crt").read_bytes() != before[1]


def test_invalid_names(tmp_path):
    for line, code, words in (
        ((), 128, "give the host of at least one server, or a --user"),
        (("ca",), 1, "the name 'ca' would stand for two files"),
        (("app", "--user", "app"), 1, "the name 'app' would stand for two files"),
        (("https://db1:2379",), 128, "is not a host"),
        (("db1", "--days", "0"), 128, "--days"),
    ):
        assert words in refused("cert", *line, "--to", str(tmp_path), code=code)
