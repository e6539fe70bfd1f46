"""``server`` passes its flags to load_config and shows the errors. It does not start a real server here."""

import os
import signal

from paxos_rsm.cli.admin import server as module
from paxos_rsm.config import OPTIONS, ServerConfig
from tests.unit.cli.helpers import check_refused, run


def test_without_flags_the_server_gets_the_default_config(served):
    assert run("server").exit_code == 0
    assert served == [ServerConfig()]
    assert run("server", "--name", "fails").exit_code == 3, "the server decides the exit code"
    flags = {flag for param in module.server.params for flag in param.opts}
    assert {f"--{option.flag}" for option in OPTIONS} <= flags


def test_etcds_flags_are_translated_to_our_settings(served):
    cluster = "n1=http://127.0.0.1:2380,n2=http://127.0.0.1:2382,n3=http://127.0.0.1:2384"
    result = run(
        "server",
        *("--name", "n2", "--data-dir", "d2"),
        *("--listen-client-urls", "http://127.0.0.1:2381,http://[::1]:2381"),
        *("--listen-peer-urls", "http://127.0.0.1:2382", "--initial-cluster", cluster),
        *("--heartbeat-interval", "30", "--log-level", "debug"),
        "--experimental-warning-unary-request-duration=1s",
        *(
            "--experimental-enable-distributed-tracing",
            "--experimental-distributed-tracing-sampling-rate",
            "9",
        ),
    )
    assert result.exit_code == 0, result.stderr
    config = served[0]
    assert (config.name, config.data_dir, config.initial_cluster) == ("n2", "d2", cluster)
    assert config.listen_client_urls == ("http://127.0.0.1:2381", "http://[::1]:2381")
    assert (config.tuning.heartbeat_ms, config.log_level) == (30, "debug")
    assert (config.warning_unary_request_ms, config.distributed_tracing_sampling_rate) == (1_000, 9)
    assert config.enable_distributed_tracing
    assert "--experimental-warning" not in run("server", "--help").stdout


def test_repeated_objects_accumulate_and_repeated_urls_keep_the_last_with_a_warning(served):
    objects = "a=shop:Cart", "b=shop:Stock"
    urls = "http://127.0.0.1:1", "http://127.0.0.1:2"
    result = run(
        "server",
        *(f"--object={each}" for each in objects),
        *(f"-listen-client-urls={each}" for each in urls),
    )
    (config,) = served
    assert (config.objects, config.listen_client_urls) == (objects, urls[1:])
    assert [line.split()[1] for line in result.stderr.splitlines()] == ["--listen-client-urls"]


def test_a_flag_overrides_the_environment_which_overrides_the_file(served, tmp_path):
    file = tmp_path / "n.toml"
    file.write_text('name = "file"\ndata-dir = "file"\nlog-level = "error"\n')
    env = {"PAXOS_RSM_NAME": "env", "PAXOS_RSM_DATA_DIR": "env"}
    assert run("server", "--config-file", str(file), "--name", "flag", env=env).exit_code == 0
    assert (served[0].name, served[0].data_dir, served[0].log_level) == ("flag", "env", "error")


def test_invalid_usage(served):
    check_refused(
        {
            "server --name 'a b'": "--name: 'a b' cannot be a name",
            "server --listen-client-urls 127.0.0.1:2379": "--listen-client-urls: ",
            "server --initial-cluster n2=http://127.0.0.1:2380": "not this member, --name default",
            "server --yes": "--yes needs --force-new-cluster",
            "server --tasks run": "--tasks needs --force-new-cluster",
            "server --config-file no/such.toml": "cannot read the configuration file no/such.toml",
        }
    )
    assert not served


def test_the_server_sends_itself_sigterm_when_standard_input_ends(monkeypatch):
    signals = []
    reads = iter([b"anything", b""])
    monkeypatch.setattr(os, "read", lambda fd, count: next(reads))
    monkeypatch.setattr(os, "kill", lambda pid, number: signals.append((pid, number)))
    module._end_with_stdin()
    assert signals == [(os.getpid(), signal.SIGTERM)]


def test_an_open_port_is_an_invalid_setting_unless_it_is_allowed(served):
    for variable in ("PAXOS_RSM_LISTEN_CLIENT_URLS", "ETCD_LISTEN_CLIENT_URLS"):
        result = run("server", env={variable: "http://db1.example:2379"})
        assert (result.exit_code, served) == (128, []), "systemd must not restart it"
        assert "--insecure" in result.stderr
    assert run("server", "--insecure", "--listen-client-urls", "http://db1.example:2379").exit_code == 0
