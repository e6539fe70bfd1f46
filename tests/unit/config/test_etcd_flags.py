"""The table has each flag of etcd once, and every flag is accepted from every source."""

import pytest

from paxos_rsm.config import ServerConfig, etcd_flags, load_config
from paxos_rsm.config.etcd_flags import ETCD_FLAGS, YAML_KEYS, FlagRefusal, summary
from paxos_rsm.errors import ConfigError

IGNORED = [flag for flag in ETCD_FLAGS.values() if flag.option is None and flag.refusal is FlagRefusal.NEVER]


def test_no_flag_is_listed_twice():
    names = [flag.name for flag in etcd_flags._flags()]
    assert len(names) == len(set(names))
    assert len(ETCD_FLAGS) == len(names) + len(etcd_flags.EXPERIMENTAL.split())


def test_sections_of_the_file_name_flags():
    assert {name for section in YAML_KEYS.values() for name in section.values()} <= ETCD_FLAGS.keys()


def test_a_flag_without_effect_changes_nothing_and_gets_one_line():
    for flags, environ in (
        ({f"--{flag.name}": "1" for flag in IGNORED}, {}),
        ({}, {flag.variable: "1" for flag in IGNORED}),
    ):
        warnings = []
        assert load_config(flags, environ, warn=warnings.append) == ServerConfig()
        assert len(warnings) == len(IGNORED)
        assert all(" has no effect here: " in line for line in warnings)


@pytest.mark.parametrize("flag", ["--discovery", "--discovery-srv", "--discovery-endpoints"])
def test_discovery_is_refused_if_each_server_would_found_a_cluster(flag, tmp_path):
    """The flag is accepted with an initial cluster, or with an existing data directory."""
    flags = {flag: "somewhere", "data_dir": str(tmp_path)}
    with pytest.raises(ConfigError, match=f"{flag} is refused: .* --initial-cluster"):
        load_config(flags, {})
    assert load_config(flags | {"initial_cluster": "default=http://127.0.0.1:2380"}, {})
    (tmp_path / "identity").touch()
    assert load_config(flags, {})


def test_a_proxy_is_refused_unless_it_is_off():
    assert load_config({"--proxy": "off"}, {}, warn=pytest.fail) == ServerConfig()
    for mode in ("on", "readonly"):
        with pytest.raises(ConfigError, match="--proxy is refused"):
            load_config({"--proxy": mode}, {})


def test_the_summary_has_the_flags_that_differ_from_ours():
    effects = {name: effect for names, effect in summary() for name in names}
    assert effects["--listen-client-http-urls"] == "means --listen-http-urls"
    assert effects["--wal-dir"] == "no effect: the log is in --data-dir"
    assert "--name" not in effects
