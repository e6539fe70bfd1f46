"""``server`` reads a command line that was written for etcd."""

import pytest

from tests.unit.cli.helpers import run
from tests.unit.config.directories import put_data


def test_options_may_have_one_dash_and_switches_need_no_value(served):
    """The second ``-name`` is the value of the token, not an option. Options without effect get a warning each."""
    result = run(
        *(
            "server",
            "-name",
            "n1",
            "-enable-v2",
            "-data-dir=d1",
            "--pre-vote=false",
            "-force-new-cluster=false",
        ),
        *("-initial-cluster-token", "-name", "-auto-tls", "-quota-backend-bytes", "-1"),
        *("--feature-gates=InitialCorruptCheck=true", "--experimental-watch-progress-notify-interval", "5s"),
    )
    assert result.exit_code == 0, result.stderr
    (config,) = served
    assert (config.name, config.data_dir, config.initial_cluster_token) == ("n1", "d1", "-name")
    assert config.auto_tls
    assert (config.tuning.quota_backend_bytes, config.tuning.watch_progress_notify_ms) == (-1, 5_000)
    named = [line.split()[1] for line in result.stderr.splitlines()]
    assert named == ["--enable-v2", "--pre-vote", "--feature-gates"]


def test_our_option_wins_over_etcds_option_for_the_same_setting(served):
    result = run("server", "--watch-progress-notify-interval=5s", "--watch-progress-notify-ms=200")
    assert served[0].tuning.watch_progress_notify_ms == 200
    assert "--watch-progress-notify-interval has no effect: --watch-progress-notify-ms" in result.stderr


def test_a_stray_variable_does_not_start_an_empty_server_beside_the_data(served, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    put_data(tmp_path / "default.paxos")
    result = run("server", env={"ETCD_DATA_DIR": "etcd"})
    assert "ETCD_DATA_DIR" in result.stderr.partition("Error:")[2]
    assert result.exit_code != 0
    assert not served


def test_the_password_of_bitnamis_image_is_not_ignored_silently(served, monkeypatch):
    monkeypatch.setenv("ETCD_ROOT_PASSWORD", "secret")
    assert "ETCD_ROOT_PASSWORD has no effect" in run("server").stderr


def test_help_and_version():
    assert "--wal-dir: no effect: the log is in --data-dir." in run("server", "-help").stdout
    assert run("server", "-version").stdout.startswith("etcd Version: 3.")


@pytest.mark.parametrize("flags", [(), ("--force-new-cluster",)])
def test_a_server_lists_etcds_variables_before_it_refuses_to_start(tmp_path, flags):
    stale = {"ETCD_INITIAL_CLUSTER_TOKEN": "secret", "ETCD_CONFIG_FILE": str(tmp_path / "gone.yml")}
    result = run("server", *flags, env=stale | {"ETCD_NAME": "", "ETCD_PORT": "2379"})
    listing, error = result.stderr.splitlines()
    assert listing.endswith(": ETCD_CONFIG_FILE, ETCD_INITIAL_CLUSTER_TOKEN")
    assert "gone.yml" in error
