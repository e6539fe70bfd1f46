"""Sources of settings, their priorities, and errors that name the source."""

from pathlib import Path

import pytest

from paxos_rsm.config import OPTIONS, ServerConfig, Tuning, load_config
from paxos_rsm.errors import ConfigError
from paxos_rsm.slot_log.datadir.identity import IDENTITY_NAME
from tests.support.raised import raised

THREE = "n1=http://127.0.0.1:2380,n2=http://127.0.0.1:2382,n3=http://127.0.0.1:2384"


def test_without_a_setting_it_is_a_cluster_of_one_with_etcds_ports():
    config = load_config({}, {})
    assert config == ServerConfig()
    assert config.name == "default"
    assert config.directory == Path("default.paxos")
    assert config.listen_client_urls == ("http://127.0.0.1:2379",)
    assert config.client_urls == ("http://127.0.0.1:2379",)
    assert config.members == {"default": "http://127.0.0.1:2380"}
    assert config.tuning.request_bytes_max == 1_572_864
    named = load_config({"name": "n7"}, {})
    assert (named.directory, named.members) == (Path("n7.paxos"), {"n7": "http://127.0.0.1:2380"})


def test_flags_win_over_the_environment_which_wins_over_the_file(tmp_path):
    file = tmp_path / "server.toml"
    file.write_text('name = "file"\ndata-dir = "from-file"\ntick-ms = 10\nheartbeat_ms = 20\n')
    environ = {"PAXOS_RSM_NAME": "env", "PAXOS_RSM_DATA_DIR": "from-env", "PAXOS_RSM_ENDPOINTS": "a:1"}
    config = load_config({"name": "flag", "data_dir": None, "listen_client_urls": ()}, environ, file)
    assert config.name == "flag"
    assert config.data_dir == "from-env"
    assert config.tuning.tick_ms == 10
    assert config.tuning.heartbeat_ms == 20
    assert config.listen_client_urls == ("http://127.0.0.1:2379",)


def test_every_option_can_be_set_from_every_source(tmp_path):
    examples = {
        "name": "n1",
        "data_dir": "d",
        "listen_client_urls": ("http://127.0.0.1:1", "http://127.0.0.1:2"),
        "advertise_client_urls": ("http://127.0.0.1:3",),
        "listen_peer_urls": ("http://127.0.0.1:4",),
        "listen_http_urls": ("http://127.0.0.1:5",),
        "listen_service_urls": ("https://127.0.0.1:7",),
        "service_trusted_ca_file": "callers.crt",
        "service_cors": ("https://shop.example",),
        "cors": ("https://console.example", "http://[::1]:8080"),
        "listen_metrics_urls": ("http://127.0.0.1:6",),
        "host_whitelist": ("console.example", "::1"),
        "cert_file": "server.crt",
        "key_file": "server.key",
        "trusted_ca_file": "ca.crt",
        "client_cert_auth": True,
        "client_cert_allowed_hostname": ("app.example",),
        "client_crl_file": "crl.pem",
        "auto_tls": True,
        "peer_cert_file": "peer.crt",
        "peer_key_file": "peer.key",
        "peer_trusted_ca_file": "peer-ca.crt",
        "peer_client_cert_auth": True,
        "peer_cert_allowed_cn": ("n1", "n2"),
        "peer_cert_allowed_hostname": ("n1.example",),
        "peer_crl_file": "peer-crl.pem",
        "peer_auto_tls": True,
        "self_signed_cert_validity": 2,
        "tls_min_version": "TLS1.3",
        "tls_max_version": "TLS1.3",
        "cipher_suites": ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",),
        "insecure": True,
        "audit_log": "audit.jsonl",
        "warning_unary_request_ms": 200,
        "enable_distributed_tracing": True,
        "distributed_tracing_address": "https://collector:4317",
        "distributed_tracing_service_name": "store",
        "distributed_tracing_sampling_rate": 10,
        "initial_advertise_peer_urls": ("http://127.0.0.1:2380",),
        "initial_cluster": THREE,
        "peer_dial_urls": "n2=http://127.0.0.1:9",
        "initial_cluster_token": "t",
        "initial_cluster_state": "existing",
        "machine": "package.module:Class",
        "objects": (),
        "log_level": "debug",
        "log_format": "json",
        "log_outputs": ("stdout", "server.log"),
        "enable_grpc_gateway": False,
        "return_free_memory": False,
        "peer_transport": "builtin",  # grpcio refuses several of the other values
        "max_concurrent_streams": 100,
        "keepalive_interval_ms": 1_000,
        "keepalive_timeout_ms": 2_000,
        "distributed_tracing_instance_id": "first",
        "peer_client_cert_file": "out.crt",
        "peer_client_key_file": "out.key",
    }
    words = {"auto_compaction_mode": "revision", "auto_compaction_retention": "0"}
    words["auth_token"] = "jwt,sign-method=HS256,priv-key=Secret,ttl=1m"
    # The settings of the store stay unchanged, because the example names another state machine.
    tuning = words | {"quota_backend_bytes": 0, "max_txn_ops": 128}
    tuning |= {o.field: o.default + 1 for o in OPTIONS if o.tuning and o.field not in tuning}
    wanted = ServerConfig(**examples, tuning=Tuning(**tuning))
    values = examples | tuning
    assert set(values) == {option.field for option in OPTIONS}

    assert load_config(values, {}) == wanted
    texts = {
        option.env: ",".join(values[option.field]) if option.kind is tuple else str(values[option.field])
        for option in OPTIONS
    }
    assert load_config({}, texts) == wanted
    assert load_config({option.field: texts[option.env] for option in OPTIONS}, {}) == wanted
    file = tmp_path / "server.toml"
    lines = []
    for option in OPTIONS:
        value = values[option.field]
        text = str(value).lower() if isinstance(value, bool) else repr(value)
        lines.append(f"{option.flag} = {list(value) if isinstance(value, tuple) else text}")
    file.write_text("\n".join(lines))
    assert load_config({}, {}, file) == wanted


def test_options_have_etcds_flags_and_no_two_alike():
    flags = [option.flag for option in OPTIONS]
    assert len(set(flags)) == len(flags)
    etcd = """
        name data-dir listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls
        initial-cluster initial-cluster-token initial-cluster-state log-level heartbeat-interval election-timeout
        max-request-bytes cert-file key-file client-cert-auth trusted-ca-file client-cert-allowed-hostname
        client-crl-file auto-tls peer-cert-file peer-key-file peer-client-cert-auth peer-trusted-ca-file
        peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file peer-auto-tls self-signed-cert-validity
        tls-min-version tls-max-version cipher-suites host-whitelist cors listen-metrics-urls
    """
    assert set(etcd.split()) <= set(flags)
    assert all(option.env == "PAXOS_RSM_" + option.flag.upper().replace("-", "_") for option in OPTIONS)
    assert all(option.description for option in OPTIONS)


def test_an_invalid_file_is_named(tmp_path):
    file = tmp_path / "server.toml"
    for toml, words in (
        ("tick-ms = 'soon'", ["'tick-ms' in", "server.toml", "'soon'"]),
        ("tick-ms = 0", ["0 is not within 1..1000"]),
        ("tick-ms = true", ["True is not a whole number"]),
        ("tick-ms = 1.5", ["'1.5' is not a whole number of milliseconds"]),
        ("colour = 'red'", ["server.toml", "no setting 'colour'"]),
        ("datadir = 'a'", ["did you mean 'data-dir'?"]),
        ("data-dir = 'a'\ndata_dir = 'b'", ["set twice"]),
        ("name = ", ["not a TOML file"]),
        ("name = n1", ['Write settings as name = "n1"']),
        ("[server]\nname = 'n1'", ["write the settings without the table [server]"]),
        ("name = " + "[" * 5_000, ["not a TOML file"]),  # once raised RecursionError (fuzzing)
        ("name = " + "8" * 5_000, ["not a TOML file"]),  # once raised ValueError (fuzzing)
        ("name = true", ["True is not a text"]),
        ("listen-client-urls = 3", ["neither a text nor a list"]),
        ("listen-client-urls = [3]", ["neither a text nor a list"]),
        ("max-request-bytes = '1.5 parsec'", ["'1.5 parsec' is not a size", "64MiB"]),
    ):
        file.write_text(toml)
        assert_refused(words, {}, {}, file)


def test_an_invalid_variable_is_named():
    for variable, value, words in (
        ("PAXOS_RSM_TICK_MS", "soon", ["'soon'"]),
        ("PAXOS_RSM_HEARTBEAT_INTERVAL", "0.5ms", ["'0.5ms' is not a whole number of milliseconds"]),
        ("PAXOS_RSM_QUORUM_READS", "maybe", ["'maybe' is neither on nor off"]),
        ("PAXOS_RSM_WINDOW_ENTRIES", "8s", ["'8s' is not a whole number"]),
    ):
        assert_refused([f"environment variable {variable}", *words], {}, {variable: value})


def test_invalid_flags_are_named():
    for flags, words in (
        ({"name": "a,b"}, ["--name", "'a,b'", "letters"]),
        ({"nope": "x"}, ["no setting 'nope'"]),
        ({"log_level": "loud"}, ["--log-level", "'loud'", "debug, info, warning, error"]),
        ({"machine": "my machine"}, ["--machine", "package.module:Class"]),
        ({"listen_client_urls": "127.0.0.1:2379"}, ["--listen-client-urls", "http://"]),
        (
            {"listen_client_urls": "https://a:1"},
            ["https://a:1 needs a certificate", "--cert-file", "--auto-tls"],
        ),
        ({"listen_http_urls": "https://a:1"}, ["https://a:1 needs a certificate", "--cert-file"]),
        ({"listen_peer_urls": "https://a:1"}, ["--peer-cert-file", "--peer-auto-tls"]),
        ({"key_file": "server.key"}, ["--key-file is of no use without --cert-file"]),
        ({"client_cert_auth": "true"}, ["--client-cert-auth needs --trusted-ca-file"]),
        ({"peer_client_cert_auth": "true"}, ["--peer-client-cert-auth needs --peer-trusted-ca-file"]),
        ({"peer_cert_allowed_cn": "n1"}, ["--peer-cert-allowed-cn needs --peer-trusted-ca-file"]),
        ({"client_crl_file": "crl"}, ["--client-crl-file needs --trusted-ca-file"]),
        (
            {"peer_auto_tls": "1", "peer_trusted_ca_file": "ca.crt"},
            ["no CA has signed", "--peer-cert-file"],
        ),
        ({"client_cert_auth": "maybe"}, ["--client-cert-auth", "'maybe' is neither on nor off"]),
        ({"client_cert_allowed_hostname": "a b"}, ["'a b' is not a host"]),
        ({"cipher_suites": "RC4"}, ["--cipher-suites", "'RC4' is not a cipher suite"]),
        ({"tls_min_version": "TLS1.1"}, ["--tls-min-version", "TLS1.2, TLS1.3"]),
        (
            {"tls_min_version": "TLS1.3", "tls_max_version": "TLS1.2"},
            ["TLS1.2 is older than --tls-min-version"],
        ),
        ({"listen_client_urls": "http://127.0.0.1:99999"}, ["http://127.0.0.1:99999", "not an address"]),
        ({"listen_client_urls": "http://a:1,http://a:1/"}, ["a:1, a:1", "twice"]),
        ({"listen_client_urls": ","}, ["--listen-client-urls is empty"]),
        ({"listen_client_urls": "http://127.0.0.1:2380"}, ["both name 127.0.0.1:2380"]),
        ({"listen_http_urls": "http://127.0.0.1:2379"}, ["--listen-http-urls both name 127.0.0.1:2379"]),
        ({"cors": "console.example"}, ["--cors", "'console.example' is not the origin of web pages"]),
        ({"cors": "*,http://console.example/"}, ["--cors", "http://host:port"]),
        ({"watch_stall_ms": "0"}, ["--watch-stall-ms", "within 100.."]),
        ({"listen_client_urls": "http://0.0.0.0:2379"}, ["cannot connect", "--advertise-client-urls"]),
        (
            {"initial_cluster": "default=http://[::]:2380,n2=http://n2:2380"},
            ["cannot connect", "--initial-advertise-peer-urls"],
        ),
        ({"initial_cluster": "default=http://n1:0,n2=http://n2:2380"}, ["no port"]),
        ({"initial_cluster": THREE}, ["--initial-cluster names n1, n2, n3", "--name default"]),
        ({"initial_cluster": "n1"}, ["--initial-cluster", "'n1' is not name=URL"]),
        ({"initial_cluster": "a=http://h:1,a=http://h:2"}, ["'a' is named twice"]),
        ({"peer_dial_urls": "n1"}, ["--peer-dial-urls", "'n1' is not name=URL"]),
        (
            {"name": "n1", "initial_cluster": THREE, "peer_dial_urls": "n1=http://h:1"},
            ["--peer-dial-urls names n1", "this server itself"],
        ),
        ({"initial_cluster": "a=http://h:1,b=http://h:1"}, ["share the peer address h:1"]),
        (
            {"name": "n1", "initial_cluster": THREE, "initial_advertise_peer_urls": "http://127.0.0.1:9"},
            ["n1=http://127.0.0.1:2380", "http://127.0.0.1:9", "must be the same"],
        ),
        ({"initial_advertise_peer_urls": "http://a:1,http://b:1"}, ["more than one URL"]),
        ({"phase2_quorum": 2}, ["--phase2-quorum 2", "1 members"]),
        ({"quota_backend_bytes": -2}, ["--quota-backend-bytes", "-2 is not within"]),
        ({"auto_compaction_mode": "often"}, ["--auto-compaction-mode", "periodic, revision"]),
        ({"auth_token": "jot"}, ["--auth-token", "'jot'", "simple"]),
        ({"auth_token": "simple,ttl=1m"}, ["--auth-token", "--auth-token-ttl"]),
        ({"auth_token": "jwt"}, ["--auth-token", "sign-method=", "ES256"]),
        ({"auth_token": "jwt,sign-method=none"}, ["--auth-token", "sign-method="]),
        ({"auth_token": "jwt,sign-method=RS256,key=x"}, ["--auth-token", "'key'", "pub-key=FILE"]),
        ({"auth_token": "jwt,sign-method=RS256,sign-method=RS256"}, ["--auth-token", "one value"]),
        ({"auth_token": "jwt,sign-method=RS256,ttl=soon"}, ["--auth-token", "'soon'", "1h30m"]),
        ({"auth_token": "jwt,sign-method=RS256,ttl=1ms"}, ["--auth-token", "less than a second"]),
        ({"auto_compaction_retention": "1d"}, ["--auto-compaction-retention", "'1d'", "10m"]),
        (
            {"auto_compaction_mode": "revision", "auto_compaction_retention": "10m"},
            ["--auto-compaction-retention 10m", "--auto-compaction-mode is revision"],
        ),
        ({"machine": "m:C", "max_txn_ops": 5}, ["--max-txn-ops", "--machine names another"]),
        ({"machine": "m:C", "quota_backend_bytes": 5}, ["--quota-backend-bytes", "--machine names another"]),
        (
            {"machine": "m:C", "auto_compaction_retention": "1"},
            ["--auto-compaction-retention", "--machine names another"],
        ),
        ({"tick_ms": 60}, ["--tick-ms 60", "--heartbeat-interval 50"]),
        ({"election_timeout_ms": 249}, ["--election-timeout 249", "5 times"]),
        ({"read_lease_ms": 455}, ["--read-lease-ms 455", "--election-timeout 500"]),
    ):
        assert_refused(words, flags, {})


def assert_refused(words, *sources):
    refusal = raised(ConfigError, load_config, *sources)
    assert [word for word in words if word not in refusal] == [], (sources, refusal)
    assert refusal.count("\n") == 0 < len(refusal)


def test_a_file_may_write_values_as_toml_does(tmp_path):
    file = tmp_path / "server.toml"
    for toml, field, value in (
        ("auto-compaction-retention = 1", "auto_compaction_retention", "1"),
        ("AUTO_COMPACTION_RETENTION = 12", "auto_compaction_retention", "12"),
        ("PAXOS_RSM_TICK_MS = 10", "tick_ms", 10),
        ("tick-ms = 10.0", "tick_ms", 10),
        ("auth-token-ttl = '5m'", "auth_token_ttl", 300),
        ("quorum-reads = 'on'", "quorum_reads", 1),
    ):
        file.write_text(toml)
        assert getattr(load_config({}, {}, file).tuning, field) == value, toml
    members = "', '".join(THREE.split(","))
    file.write_text(f"name = 'n1'\ninitial-cluster = ['{members}']")
    assert load_config({}, {}, file).initial_cluster == THREE


def test_an_empty_variable_is_not_set(tmp_path):
    """Compose files, Helm charts and /etc/default often contain empty variables."""
    file = tmp_path / "server.toml"
    file.write_text('data-dir = "mine"\nmachine = ""\n')
    for empty in ("", " ", "\r"):
        environ = {option.env: empty for option in OPTIONS} | {"PAXOS_RSM_CONFIG_FILE": empty}
        assert load_config({}, environ) == ServerConfig()
        assert load_config({}, environ, file) == ServerConfig(data_dir="mine")
    assert load_config({"data_dir": ""}, {}, file).data_dir == "mine"


def test_values_are_understood_as_people_write_them(tmp_path):
    file = tmp_path / "server.toml"
    options = {option.field: option for option in OPTIONS}
    for field, text, value in (
        ("election_timeout_ms", "1s", 1_000),
        ("election_timeout_ms", " 1500MS ", 1_500),
        ("session_timeout_ms", "1m30s", 90_000),
        ("request_bytes_max", "1MiB", 1 << 20),
        ("snapshot_rate_bytes_per_s", "10 MB", 10_000_000),
        ("pending_bytes_max", "64m", 64 << 20),
        ("quota_backend_bytes", "-1", -1),
        ("quorum_reads", "TRUE", 1),
        ("auto_compaction_mode", "Revision", "revision"),
        ("auto_compaction_retention", "1H30m", "1h30m"),
    ):
        option = options[field]
        file.write_text(f"{option.flag} = '{text}'")
        for sources in (({field: text}, {}), ({}, {option.env: text}), ({}, {}, file)):
            assert getattr(load_config(*sources).tuning, field) == value, (field, text)
    file.write_text("quorum-reads = true")
    assert load_config({}, {}, file).tuning.quorum_reads == 1


@pytest.mark.parametrize("field", ["auto_compaction_retention", "session_timeout_ms"])
def test_a_capital_m_is_not_taken_for_minutes(field):
    assert "ambiguous" in raised(ConfigError, load_config, {field: "6M"}, {})


def test_a_path_may_be_that_of_a_home(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "server.toml").write_text('data-dir = "~/data "')
    environ = {"PAXOS_RSM_CONFIG_FILE": "~/server.toml "}
    assert load_config({}, environ).directory == tmp_path / "data"


def test_a_missing_file_is_named(tmp_path):
    assert_refused(["nowhere.toml: No such file"], {}, {}, tmp_path / "nowhere.toml")


def test_a_port_may_accept_both_schemes():
    both = "http://127.0.0.1:2379,https://127.0.0.1:2379"
    assert len(load_config({"listen_client_urls": both, "auto_tls": True}, {}).listen_client_urls) == 2


def test_quotes_around_a_variable_mean_nothing():
    """Env files of containers and units of systemd leave them there."""
    for value in ('"/data"', "'/data'", ' "/data"\r'):
        assert load_config({}, {"PAXOS_RSM_DATA_DIR": value}).data_dir == "/data"
        assert load_config({"data_dir": value}, {}).data_dir == "/data"
    assert load_config({}, {"PAXOS_RSM_DATA_DIR": '""'}) == ServerConfig()
    for inside in ('a "b"', '"a" b "c"', "it's"):
        assert load_config({}, {"PAXOS_RSM_DATA_DIR": inside}).data_dir == inside


def test_data_is_found_in_a_folder_that_an_earlier_release_named_with_quotes(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    for quote, name in (('"', "one"), ("'", "two")):
        earlier = Path(f"{quote}{name}{quote}")
        assert load_config({"data_dir": f"{quote}{name}{quote}"}, {}).directory == Path(name)
        earlier.mkdir()
        (earlier / IDENTITY_NAME).touch()
        assert load_config({"data_dir": f"{quote}{name}{quote}"}, {}).directory == earlier
        Path(name).mkdir()
        earlier.joinpath(IDENTITY_NAME).rename(Path(name, IDENTITY_NAME))
        assert load_config({"data_dir": name}, {}).directory == Path(name)


@pytest.mark.parametrize(
    ("field", "unit", "slip", "fine"),
    [
        ("object_timeout_ms", "milliseconds", 30, ["30ms", "5000"]),
        ("object_memory_bytes", "bytes", "512", ["0", "1G"]),
    ],
)
def test_the_help_and_a_warning_name_the_unit_of_a_bare_number(field, unit, slip, fine):
    assert unit in next(option.description for option in OPTIONS if option.field == field)
    warnings = []
    for value in (slip, *fine):
        load_config({field: value}, {}, warn=warnings.append)
    assert [f"{slip} {unit}" in each for each in warnings] == [True]
