"""On a server's machine, the commands for repairs find the cluster in the settings of the service."""

from paxos_rsm import config
from paxos_rsm.cli import local_endpoints
from tests.unit.cli.helpers import run

USING = "using the cluster of the service"


def test_the_service_is_asked_unless_endpoints_are_given(server, tmp_path, monkeypatch):
    file = tmp_path / "paxos-rsm"
    file.write_text(f"PAXOS_RSM_DATA_DIR={tmp_path}\nPAXOS_RSM_LISTEN_CLIENT_URLS=http://{server.endpoint}\n")
    monkeypatch.setattr("paxos_rsm.util.os.system.SERVICE_SETTINGS", str(file))
    monkeypatch.setattr(local_endpoints, "_is_listening", lambda timeout_s: False)
    found = run("status")
    assert USING in found.stderr
    assert server.endpoint in found.stdout
    assert USING not in run("status", "--endpoints", server.endpoint).stderr


def test_other_members_come_from_the_recorded_file_or_else_from_the_settings(tmp_path):
    service = config.ServerConfig(
        name="n1",
        data_dir=str(tmp_path),
        listen_client_urls=("https://a.example:7",),
        initial_cluster="n1=https://a.example:8,n2=https://[::1]:8",
    )
    # The host of n2, with our own client port.
    assert local_endpoints._other_urls(service) == ["https://[::1]:7"]
    (tmp_path / "others").write_text("https://c.example:9")
    assert local_endpoints._other_urls(service) == ["https://c.example:9"]
