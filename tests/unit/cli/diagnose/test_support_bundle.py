"""The parts of a support bundle. tests/integration/cli/test_doctor.py searches a whole one for secrets.

``tap.says`` sets the response of a server to a method.
"""

import asyncio
import json
import tarfile

import pytest

from paxos_rsm.cli.diagnose import support_bundle
from paxos_rsm.cli.diagnose.support_bundle import (
    cluster_files,
    log_files,
    machine_files,
    without_secrets,
    write_bundle,
)
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.util.logging import fields_text
from paxos_rsm.v1 import admin_pb2 as pb


def test_keys_passwords_and_private_keys_are_redacted_from_logs():
    for line, kept in {
        "method=KV/Put key=a/1 client=ipv4:1": 'method=KV/Put key="(left out)" client=ipv4:1',
        r'key="a \" b" range_end=c': 'key="(left out)" range_end="(left out)"',
        r'{"key": "a \" b", "slot": 7}': '{"key": "(left out)", "slot": 7}',
        "--password=x --key-file=n1.key": '--password="(left out)" --key-file=n1.key',
        "-----BEGIN EC PRIVATE KEY-----\nMHc\n-----END EC PRIVATE KEY-----\nb": '"(left out)"\nb',
        "-----BEGIN PRIVATE KEY-----\nMHc\n": '"(left out)"',
        "msg=serving member=n1": "msg=serving member=n1",
    }.items():
        assert without_secrets(line.encode()).decode() == kept


def test_only_the_last_complete_lines_of_a_long_log_are_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(support_bundle, "LOG_BYTES_MAX", 4)
    (tmp_path / "a.log").write_text("0123\nab\n89")
    assert log_files([tmp_path / "a.log"] * 2) == {"logs/1-a.log": b"89", "logs/2-a.log": b"89"}


def test_problems_and_versions():
    files = machine_files([pb.Problem(text="n1 is slow", remedy="Wait")])
    assert json.loads(files["problems.json"]) == [{"text": "n1 is slow", "remedy": "Wait"}]
    assert json.loads(files["versions.json"]).keys() >= {"paxos-rsm", "python", "protobuf"}


def test_a_bundle_omits_user_data_and_records_why_a_server_refused(server):
    server.tap.says("Settings", (StatusCode.UNIMPLEMENTED, "Method not found!"))
    slow = pb.SlowRequest(method="KV/Put", key=b"hidden", range_end=b"hidden")
    place = pb.Place(value=b"hidden", client=pb.Client(user="ann"))
    overview = pb.OverviewResponse(
        servers=[
            pb.ServerOverview(slow_requests=[slow], busy_keys=[pb.BusyKey(key=b"hidden", reads_per_s=2)])
        ],
        queues=[pb.Queue(name=b"hidden", places=[place])],
    )
    files = asyncio.run(cluster_files(overview, [server.endpoint], 10))
    assert json.loads(files["overview.json"]) == {
        "servers": [{"slow_requests": [{"method": "KV/Put"}], "busy_keys": [{"reads_per_s": 2.0}]}],
        "queues": [{"places": [{"client": {"user": "ann"}}]}],
    }
    assert "does not offer Admin.Settings" in files[f"settings/{server.endpoint}.json"].decode()
    assert f"metrics/{server.endpoint}.txt" in files


def test_a_bundle_omits_the_key_of_a_value_that_cannot_be_saved(server):
    server.tap.says("Settings", (StatusCode.UNIMPLEMENTED, "Method not found!"))
    error = "self.tags['hidden'] is a field of a message"
    failing = pb.ServerOverview(
        snapshot_error=error, status=pb.StatusResponse(not_compared=f"it raised {error}")
    )
    problem = pb.Problem(text=f"n1 cannot take a snapshot: {error}")
    overview = pb.OverviewResponse(servers=[failing], problems=[problem], notes=[problem])
    files = asyncio.run(cluster_files(overview, [server.endpoint], 10)) | machine_files([problem], [failing])
    assert [name for name, data in files.items() if b"hidden" in data] == []
    assert b"cannot take a snapshot" in files["problems.json"]


def test_a_bundle_replaces_an_earlier_one(tmp_path):
    for data in (b"first", b"second"):
        write_bundle(tmp_path / "case.tar.gz", {"a/b.txt": data})
    assert [each.name for each in tmp_path.iterdir()] == ["case.tar.gz"]
    with tarfile.open(tmp_path / "case.tar.gz") as archive:
        assert archive.extractfile("case/a/b.txt").read() == b"second"


@pytest.mark.parametrize(
    "key", ["Alice Smith", "a,Smith}", 'a"\\" Smith\\', "a\nSmith\x1b", "-----BEGIN PRIVATE KEY----- Smith"]
)
def test_no_part_of_a_key_is_left_in_any_form_of_the_log(key):
    fields = {"key": key, "client": "kept"}
    for line in (fields_text(fields), json.dumps(fields), json.dumps({"message": fields_text(fields)})):
        left = without_secrets(line.encode())
        assert b"Smith" not in left
        assert b"kept" in left
