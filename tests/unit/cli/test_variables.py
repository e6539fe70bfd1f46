"""Variables with our prefix that have no effect."""

from paxos_rsm.cli.app import cli
from paxos_rsm.cli.variables import misspelled_for_etcd, without_effect

RIGHT = [
    "PAXOS_RSM_ENDPOINTS",
    "PAXOS_RSM_DATA_DIR",
    "PAXOS_RSM_CONFIG_FILE",
    "PAXOS_RSM_BENCH_IN_FLIGHT",
    "PAXOS_RSM_CHECK_HISTORY_KEY",
    "PAXOS_RSM_LOCK_KEY",
    "PAXOS_RSM_WATCH_VALUE",
    "PAXOS_RSM_LOG_LEVEL",
    "PAXOS_RSM_LOG_LEVEL_CLUSTER",
    "PAXOS_RSM_LOG_FROM",
    "PAXOS_RSM_SHIM",
    "PAXOS_RSM_SERVICE_HOST",
    "PAXOS_RSM_CLIENT_SERVICE_PORT",
    "PAXOS_RSM_PORT",
    "PAXOS_RSM_PORT_2379_TCP_ADDR",
    "DATADIR",
]


def test_a_misspelled_variable_is_named_with_the_right_one():
    for wrong, right in (
        ("DATADIR", "DATA_DIR"),
        ("ENDPOINT", "ENDPOINTS"),
        ("BENCH_INFLIGHT", "BENCH_IN_FLIGHT"),
        ("CHECK_HISTORY_TIMEOUT", "CHECK_HISTORY_TIMEOUT_S"),
    ):
        output = list(without_effect(cli, [*RIGHT, f"PAXOS_RSM_{wrong}"], name_all=False))
        assert output == [f"the variable PAXOS_RSM_{wrong} has no effect; PAXOS_RSM_{right} has"]


def test_a_server_names_every_variable_without_effect():
    """A variable that resembles no setting is reported only with ``name_all``, which servers use."""
    given = [*RIGHT, "PAXOS_RSM_FOLDER"]
    assert list(without_effect(cli, given, name_all=False)) == []
    assert list(without_effect(cli, given, name_all=True)) == ["the variable PAXOS_RSM_FOLDER has no effect"]


def test_the_name_of_a_command_does_not_hide_an_unknown_variable():
    for name in ("PAXOS_RSM_LOG_FILE", "PAXOS_RSM_SNAPSHOT_FOLDER"):
        (warning,) = without_effect(cli, [name], name_all=True)
        assert name in warning


def test_a_misspelled_variable_of_etcd_is_named():
    given = [
        "ETCD_DATADIR",
        "ETCD_NAME",
        "ETCD_ENDPOINTS",
        "ETCD_PORT",
        "ETCD_METRICS_SERVICE_HOST",
        "DATADIR",
    ]
    assert list(misspelled_for_etcd(given)) == [
        "the variable ETCD_DATADIR has no effect; did you mean ETCD_DATA_DIR?"
    ]
