"""What the doctor says of a machine, a data directory and certificates."""

import shutil
from collections import namedtuple

import pytest

from paxos_rsm.cli.diagnose import machine_check
from paxos_rsm.cli.diagnose.machine_check import check_certificate, check_directory, check_machine
from paxos_rsm.cli.failures import BadInput
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.tls.certificates import end_of
from paxos_rsm.slot_log.replica.checks.forked_logs import LogForked
from paxos_rsm.util.os import file_io, optional_calls, resources
from tests.support.certificates import EXPIRED_DAYS, Authority
from tests.unit.cli.data_directories import damage, opened, stopped_server

Disk = namedtuple("Disk", "total used free")


@pytest.fixture
def directory(tmp_path):
    return stopped_server(tmp_path)


@pytest.fixture(autouse=True)
def good_machine(monkeypatch):
    """Fakes a machine without problems: a large and fast disk, a synchronised clock, and many descriptors."""
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Disk(10**12, 0, 10**12))
    monkeypatch.setattr(optional_calls, "clock_is_synchronised", lambda: True)
    monkeypatch.setattr(resources, "raise_descriptor_limit", lambda: None)
    monkeypatch.setattr(resources, "descriptor_limit", lambda: 100_000)
    monkeypatch.setattr(file_io, "sync_data", lambda _: None)


def texts(problems):
    """Returns the text of each problem."""
    return [each.text for each in problems]


def test_a_small_disk_is_a_problem_only_if_it_has_no_log_yet(directory, tmp_path_factory, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Disk(64 << 20, 0, 60 << 20))
    assert "--log-segment-bytes" in check_machine(tmp_path_factory.mktemp("empty"))[0].remedy
    assert check_machine(directory) == []


def test_a_slow_disk_little_space_few_descriptors_and_a_bad_clock_are_reported(tmp_path, monkeypatch):
    assert check_machine(tmp_path) == []
    assert not list(tmp_path.iterdir())
    monkeypatch.setattr(shutil, "disk_usage", lambda _: Disk(10**12, 0, 2**29))
    monkeypatch.setattr(optional_calls, "clock_is_synchronised", lambda: False)
    monkeypatch.setattr(resources, "descriptor_limit", lambda: 256)
    monkeypatch.setattr(machine_check, "sync_p99_us", lambda _: 300_000)
    assert texts(check_machine(tmp_path)) == [
        f"the disk of {tmp_path} needs up to 300 ms for a sync",
        f"{tmp_path} has little space left on its disk: 512.0 MiB",
        "a server that is started here may only have 256 files and connections",
        "the clock of this machine is not synchronised",
    ]


def test_a_directory_is_reported_as_intact_in_use_or_damaged(directory):
    assert check_directory(directory) == []

    # A running server locks the directory.
    server = opened(directory)
    [problem] = check_directory(directory)
    assert "were not checked, because a server is using them" in problem.text
    server.close()

    # A damaged snapshot can be repaired.
    [snapshot] = (directory / "snapshots").iterdir()
    damage(snapshot, snapshot.stat().st_size // 2)
    [problem] = check_directory(directory)
    assert not problem.critical
    assert f"{directory} is damaged (snapshots/{snapshot.name}: " in problem.text
    assert problem.remedy.startswith("Start the server")

    # A damaged identity cannot.
    damage(directory / "identity", 30)
    [problem] = check_directory(directory)
    assert problem.critical
    assert problem.remedy.startswith("Replace the member")


@pytest.mark.parametrize(("why", "word"), [("it is old", "as a copy"), (str(LogForked("a proof")), "forked")])
def test_a_refused_directory_is_a_copy_or_has_forked(directory, why, word):
    server = opened(directory)
    server.mark_refused(why)
    server.close()
    [problem] = check_directory(directory)
    assert problem.critical
    assert word in problem.text.replace(str(directory), "")


def test_a_path_without_a_data_directory_is_bad_input(tmp_path):
    for path in (tmp_path, tmp_path / "none"):
        with pytest.raises(BadInput, match="there is no data directory"):
            check_directory(path)


def test_expiring_and_expired_certificates_are_reported(tmp_path):
    authority = Authority(tmp_path)
    soon, old = authority.server(days=3).cert_file, authority.client("old", days=EXPIRED_DAYS).cert_file
    for file, when in ((soon, "expires"), (old, "expired")):
        [text] = texts(check_certificate(file))
        ends = f"{end_of(file):%Y-%m-%d %H:%M} UTC"
        assert text == f"a certificate of {file} {when} on {ends}"
    with pytest.raises(ConfigError, match="has no certificate"):
        check_certificate(tmp_path / "ca.key")
