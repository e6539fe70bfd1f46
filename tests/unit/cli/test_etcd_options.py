"""``server`` reads a command line that was written for etcd."""

from tests.unit.cli.helpers import run
from tests.unit.cli.test_server import served  # noqa: F401 (a fixture)


def test_one_dash_and_bare_switches(served):  # noqa: F811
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


def test_our_name_of_a_setting_wins(served):  # noqa: F811
    result = run("server", "--watch-progress-notify-interval=5s", "--watch-progress-notify-ms=200")
    assert served[0].tuning.watch_progress_notify_ms == 200
    assert "--watch-progress-notify-interval has no effect: --watch-progress-notify-ms" in result.stderr


def test_help_and_version():
    assert "--wal-dir: no effect: the log is in --data-dir." in run("server", "-help").stdout
    assert run("server", "-version").stdout.startswith("etcd Version: 3.")
