"""etcd's variables and its file as sources of settings, also for a server that has data."""

import pytest

from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.errors import ConfigError
from tests.unit.config.directories import put_data

PEER, OTHER_PEER = "http://127.0.0.1:2380", "http://127.0.0.1:2382"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """An empty working directory."""
    monkeypatch.chdir(tmp_path)
    return tmp_path


def loaded(flags=None, file=None, **environ):
    """Returns the settings and the warnings from flags, a file and environment variables."""
    warnings = []
    return load_config(flags, environ, file, warn=warnings.append), warnings


def written(path, text):
    """Writes a file and returns its path."""
    path.write_bytes(text.encode())
    return path


# ---- variables ---------------------------------------------------------------------------------------------


def test_etcd_variables_are_read_as_settings():
    config, warnings = loaded(
        ETCD_NAME="db1",
        ETCD_DATA_DIR='"data"',
        ETCD_LISTEN_CLIENT_HTTP_URLS="http://127.0.0.1:2378",
        ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL="5s",
        ETCD_HEARTBEAT_INTERVAL="10",
        ETCD_WAL_DIR="",
    )
    assert (config.name, config.data_dir, config.listen_http_urls) == (
        "db1",
        "data",
        ("http://127.0.0.1:2378",),
    )
    assert (config.tuning.watch_progress_notify_ms, config.tuning.heartbeat_ticks) == (5_000, 1)
    assert not warnings


def test_values_that_rely_on_etcds_defaults_get_those_defaults():
    config, _ = loaded(ETCD_HEARTBEAT_INTERVAL="150", ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL="0s")
    assert (config.tuning.election_timeout_ms, config.tuning.watch_progress_notify_ms) == (1_000, 600_000)


def test_our_settings_override_etcd_variables_with_a_warning(folder):
    config, warnings = loaded(
        {"log_level": "debug"},
        written(folder / "n1.toml", 'name = "n1"'),
        PAXOS_RSM_DATA_DIR="ours",
        ETCD_DATA_DIR="theirs",
        ETCD_NAME="no name at all",
        ETCD_LOG_LEVEL="DEBUG",
    )
    assert (config.name, config.data_dir) == ("n1", "ours")
    assert [line.split()[2] for line in warnings] == ["ETCD_DATA_DIR", "ETCD_NAME"]
    assert "PAXOS_RSM_DATA_DIR has another value" in warnings[0]


def test_variables_of_services_and_clients_are_not_settings():
    names = (
        "ETCD_SERVICE_HOST",
        "ETCD_PORT",
        "ETCD_PORT_2379_TCP",
        "ETCD_VERSION",
        "ETCD_MACHINE",
        "ETCD_INSECURE",
    )
    assert loaded(**dict.fromkeys(names, "tcp://127.0.0.1:1")) == (ServerConfig(), [])


def test_an_invalid_variable_is_named():
    with pytest.raises(ConfigError, match="environment variable ETCD_ELECTION_TIMEOUT: 'soon'"):
        loaded(ETCD_ELECTION_TIMEOUT="soon")


def test_what_member_add_prints_is_a_file_of_settings(folder):
    """The member without a name was added before, and has not started yet."""
    printed = f"""Member 5d added to cluster 1f

ETCD_NAME="n2"
ETCD_INITIAL_CLUSTER="n1={PEER},=http://127.0.0.1:2384,n2={OTHER_PEER}"
ETCD_INITIAL_ADVERTISE_PEER_URLS="{OTHER_PEER}"
ETCD_INITIAL_CLUSTER_STATE="existing"
"""
    for text in (printed, printed.partition("\n")[2]):  # the second has no heading
        config, warnings = loaded(file=written(folder / "n2", text))
        assert (config.name, config.joins, config.urls_to_ask, warnings) == ("n2", True, {PEER: PEER}, [])
    with pytest.raises(ConfigError, match="cannot be a name"):
        loaded(file=written(folder / "n2", printed.replace("existing", "new")))


def test_section_headings_and_repeated_urls_are_ignored(folder):
    file = written(
        folder / "etcd.conf", f'[member]\nETCD_NAME="db1"\nETCD_LISTEN_PEER_URLS="{PEER},{PEER}"\n'
    )
    assert loaded(file=file) == (ServerConfig("db1"), [])


def test_debians_environment_file_is_read_and_daemon_args_gets_a_warning(folder):
    file = written(folder / "etcd", "## for example: ETCD_NAME=default\n")
    assert loaded(file=file, ETCD_NAME="host", ETCD_INITIAL_CLUSTER=f"host={PEER}")[0].name == "host"
    config, warnings = loaded(file=written(file, '## options\nETCD_NAME=db1\nDAEMON_ARGS="--name x"\n'))
    assert config.name == "db1"
    assert [line.split()[0] for line in warnings] == ["DAEMON_ARGS"]


# ---- existing data -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "variables", [{"ETCD_DATA_DIR": "new"}, {"ETCD_NAME": "new"}, {"ETCD_CONFIG_FILE": "etcd.yml"}]
)
def test_variables_that_lead_away_from_a_directory_with_data_are_refused(folder, variables):
    written(folder / "etcd.yml", "data-dir: new")
    assert loaded(**variables)[0].directory.stem == "new"
    put_data(folder / "default.paxos")
    with pytest.raises(ConfigError, match="--data-dir") as refusal:
        loaded(**variables)
    assert all(word in str(refusal.value) for word in (*variables, str(folder / "default.paxos")))
    assert loaded({"data_dir": "new"}, **variables)[0].data_dir == "new"


def test_a_variable_may_name_the_same_directory_in_another_way(folder):
    put_data(folder / "default.paxos")
    assert loaded(ETCD_DATA_DIR=str(folder / "default.paxos"))[0].directory == folder / "default.paxos"


@pytest.mark.parametrize(
    ("variables", "word"),
    [
        ({"ETCD_ELECTION_TIMEOUT": "soon"}, "ETCD_ELECTION_TIMEOUT"),
        ({"ETCD_PROXY": "on"}, "ETCD_PROXY"),
        ({"ETCD_CONFIG_FILE": "missing.yml"}, "ETCD_CONFIG_FILE.*missing.yml"),
    ],
)
def test_invalid_variables_also_stop_a_server_that_has_data(folder, variables, word):
    put_data(folder / "data")
    with pytest.raises(ConfigError, match=word):
        loaded(PAXOS_RSM_DATA_DIR="data", **variables)


def test_variables_count_at_every_start_of_a_server_that_was_founded_with_them(folder):
    put_data(folder / "data", "db1")
    variables = {"PAXOS_RSM_DATA_DIR": "data", "ETCD_NAME": "db1"}
    assert loaded(**variables) == (ServerConfig("db1", "data"), [])
    with pytest.raises(ConfigError, match="ETCD_ELECTION_TIMEOUT"):
        loaded(**variables, ETCD_ELECTION_TIMEOUT="soon")


def test_a_variable_may_be_added_to_a_server_that_has_data(folder):
    put_data(folder / "default.paxos")
    assert loaded(ETCD_LOG_LEVEL="debug") == (ServerConfig(log_level="debug"), [])


def test_the_probe_sees_only_what_the_variables_change_for_a_server_that_has_data(folder):
    probed = []
    load_config({}, {"ETCD_LOG_LEVEL": "debug"}, probe=probed.append)
    put_data(folder / "default.paxos")
    load_config({}, {"ETCD_LOG_LEVEL": "info"}, probe=probed.append)
    load_config({}, {"ETCD_LOG_LEVEL": "error"}, probe=probed.append)
    assert probed == [ServerConfig(log_level="error")]


# ---- YAML --------------------------------------------------------------------------------------------------

YAML = """\ufeff# A member.\r
name: 010\r
data-dir:
initial-cluster-token: no
proxy: off
snapshot-count: 10000
watch-progress-notify-interval: 5000000000
grpc-keepalive-interval: 2h
auto-compaction-retention: 1
log-outputs: [stdout, server.log]
client-transport-security: &files
  cert-file: server.pem
  trusted-ca-file: ca.pem
  client-cert-auth: true
peer-transport-security:
  <<: *files
  client-cert-file: out.pem
  allowed-cn: [member]
  auto-tsl: true
"""


@pytest.mark.parametrize("name", ["etcd.conf.yml", "ETCD.YAML"])
def test_etcds_yaml_file_is_read(folder, name):
    config, warnings = loaded(file=written(folder / name, YAML), ETCD_NAME="host")
    assert (config.name, config.initial_cluster_token, config.data_dir) == ("010", "no", "")
    assert (config.tuning.watch_progress_notify_ms, config.keepalive_interval_ms) == (5_000, 7_200_000)
    assert config.log_outputs == ("stdout", "server.log")
    assert (config.cert_file, config.client_cert_auth) == ("server.pem", True)
    assert (config.peer_trusted_ca_file, config.peer_client_cert_file) == ("ca.pem", "out.pem")
    assert config.peer_cert_allowed_cn == ("member",)
    # The warnings: a misspelt key, the ignored ETCD_NAME, and a flag without effect.
    named = ["'peer-transport-security.auto-tsl'", "environment", "'snapshot-count'"]
    assert [line.split()[0] for line in warnings] == named


def test_the_limit_of_transactions_is_read_from_variables_and_yaml(folder):
    assert loaded(ETCD_MAX_TXN_OPS="500")[0].tuning.max_txn_ops == 500
    assert loaded(file=written(folder / "etcd.yml", "max-txn-ops: 600"))[0].tuning.max_txn_ops == 600


def test_numbers_in_other_notations(folder):
    text = "name: 1e3\nquota-backend-bytes: 8.589934592e+09\ngrpc-keepalive-interval: 2_000_000_000"
    config, _ = loaded(file=written(folder / "etcd.yml", text))
    assert (config.name, config.tuning.quota_backend_bytes) == ("1e3", 8 << 30)
    assert config.keepalive_interval_ms == 2_000


def test_a_variable_names_the_file_of_etcd(folder):
    written(folder / "etcd.json", '{"name": "db1"}')
    assert loaded(ETCD_CONFIG_FILE="etcd.json", ETCD_DATA_DIR="data")[0] == ServerConfig("db1", "data")
    written(folder / "config", "name: db2")
    assert loaded(ETCD_CONFIG_FILE="config")[0].name == "db2"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("name: [n1", "is not a YAML file: .* line 1"),
        ("name: !!python/name:os.sep", "is not a YAML file"),
        ("- name", "has no settings"),
        ("peer-transport-security: on", "'peer-transport-security' in .* has no settings"),
        ("name: {a: b}", "'name' in .* is not a text"),
        ("discovery-config: {client: {endpoints: [a]}}", "is refused"),
    ],
)
def test_a_wrong_file_of_etcd_is_explained(folder, text, message):
    with pytest.raises(ConfigError, match=message):
        loaded(file=written(folder / "etcd.yml", text))
