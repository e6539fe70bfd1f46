"""Settings of a server: values from Python, the ids that all servers compute, and the form of some values."""

from dataclasses import FrozenInstanceError, replace

import pytest

from paxos_rsm.config.checks import parse_initial_cluster, url_address
from paxos_rsm.config.definitions import FRAME_OVERHEAD_BYTES, ServerConfig, Tuning, member_id_of
from paxos_rsm.errors import ConfigError
from tests.support.raised import raised

THREE = "n1=http://127.0.0.1:2380,n2=http://127.0.0.1:2382,n3=http://127.0.0.1:2384"


def test_values_from_python_are_validated_without_conversion():
    with pytest.raises(ConfigError, match=r"'http://a:1' is not a tuple; write \('http://a:1',\)"):
        ServerConfig(listen_client_urls="http://a:1").validate()
    with pytest.raises(ConfigError, match="--tick-ms: '3' is not a int"):
        Tuning(tick_ms="3").validate()
    with pytest.raises(ConfigError, match="--tick-ms: 0 is not within 1"):
        ServerConfig(tuning=Tuning(tick_ms=0)).validate()
    with pytest.raises(FrozenInstanceError):
        ServerConfig().name = "x"


def test_every_member_computes_the_same_ids():
    backwards = ",".join(reversed(THREE.split(",")))
    configs = [
        ServerConfig(name="n1", initial_cluster=THREE),
        ServerConfig(name="n2", initial_cluster=backwards, data_dir="elsewhere"),
    ]
    for config in configs:
        config.validate()
    assert configs[0].cluster_id == configs[1].cluster_id
    assert configs[0].member_ids == configs[1].member_ids
    assert configs[0].member_id == configs[0].member_ids["n1"]
    assert len(set(configs[0].member_ids.values())) == 3
    assert all(0 < each < 2**63 for each in [configs[0].cluster_id, *configs[0].member_ids.values()])


def test_ids_are_pinned_so_that_no_version_changes_them():
    config = ServerConfig(name="n1", initial_cluster=THREE)
    assert (config.cluster_id, config.member_id) == (4_933_328_591_503_163_340, 3_084_389_598_858_115_927)


def test_a_token_a_name_or_an_address_makes_another_id():
    config = ServerConfig(name="n1", initial_cluster=THREE)
    other = replace(config, initial_cluster_token="b")
    moved = replace(config, initial_cluster=THREE.replace("2384", "2386"))
    restored = [replace(config, restored_from=each).cluster_id for each in ("ab", "cd")]
    assert len({config.cluster_id, other.cluster_id, moved.cluster_id, *restored}) == 5
    assert config.member_id == moved.member_id != other.member_id
    assert member_id_of("a", "bc", "t") != member_id_of("ab", "c", "t")


def test_ticks_and_frames_follow_from_the_settings():
    assert Tuning(read_lease_ms=300, read_lease_drift_percent=15).read_hold_us == 345_000  # 300 ms plus 15 %
    tuning = Tuning(tick_ms=30, heartbeat_ms=50, election_timeout_ms=500)
    assert (tuning.heartbeat_ticks, tuning.election_timeout_ticks) == (2, 17)  # rounded to whole ticks
    # the default request size limit, 1.5 MiB
    assert tuning.frame_bytes_max == 1_572_864 + FRAME_OVERHEAD_BYTES


def test_the_quota_defaults_to_2_gib_and_minus_one_disables_it():
    quotas = [Tuning(quota_backend_bytes=given).quota_bytes for given in (0, -1, 4_096)]
    assert quotas == [2 << 30, 0, 4_096]


# ---- a cluster that runs ---------------------------------------------------------------------------------


def test_a_joining_server_uses_the_ids_from_the_cluster():
    """A joining server does not check its quorum size against the initial members, but a founding one does."""
    config = ServerConfig(
        name="n3", initial_cluster=THREE, initial_cluster_state="existing", tuning=Tuning(phase2_quorum=9)
    )
    joined = config.joined_as(5, 6)
    joined.validate()
    assert config.joins
    assert not replace(config, initial_cluster_state="new").joins
    assert (joined.cluster_id, joined.member_id) == (5, 6)
    assert joined.member_ids == {"n1": 0, "n2": 0, "n3": 6}
    assert (joined.members, joined.peer_url) == (config.members, config.peer_url)
    assert config.cluster_id != 5
    with pytest.raises(ConfigError, match="--phase2-quorum 9"):
        replace(config, initial_cluster_state="new").validate()


def test_a_joining_server_asks_the_other_members_at_their_dial_urls():
    config = ServerConfig(name="n2", initial_cluster=THREE, peer_dial_urls="n3=http://h:9")
    assert config.urls_to_ask == {
        config.members["n1"]: config.members["n1"],
        "http://h:9": config.members["n3"],
    }
    assert ServerConfig().urls_to_ask == {}


def test_a_dial_url_applies_until_the_member_changes_its_address():
    config = ServerConfig(name="n2", initial_cluster=THREE, peer_dial_urls="n3=http://h:9,n4=http://h:10")
    config.validate()
    there = config.members["n3"]
    assert config.dial_url("n3", there) == config.dial_url("n3", f"{there}/") == "http://h:9"
    assert config.dial_url("n3", "http://h:11") == "http://h:11"  # n3 has a new address
    assert config.dial_url("n1", config.members["n1"]) == config.members["n1"]
    assert config.dial_url("n4", "http://h:12") == "http://h:10"  # n4 was added later
    assert config.dial_url("n5", "http://h:13") == "http://h:13"


def test_a_url_has_a_scheme_a_host_and_a_port():
    assert url_address("http://host:1/") == url_address("https://host:1") == "host:1"
    for url in ("", "host:1", "http://host", "http://host:1/path"):
        assert raised(ConfigError, url_address, url), url


def test_the_initial_cluster_is_read():
    assert parse_initial_cluster("n1=http://a:1, n2=http://b:1/") == {"n1": "http://a:1", "n2": "http://b:1"}
