"""Invalid settings are refused at the start."""

from dataclasses import fields, replace

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.paxos.settings import Settings

MAY_BE_ZERO = ("read_lease_us", "read_lease_drift_percent", "quorum_reads", "frame_bytes_max")


def test_every_setting_has_a_minimum():
    for name in (field.name for field in fields(Settings)):
        minimum = 0 if name in MAY_BE_ZERO else 1
        with pytest.raises(ConfigError, match=name):
            replace(Settings(), **{name: minimum - 1}).validate()


def test_a_hold_outlasts_the_lease_by_the_drift_and_is_never_rounded_down():
    assert Settings(read_lease_us=1_000, read_lease_drift_percent=10).read_hold_us == 1_100
    assert Settings(read_lease_us=1, read_lease_drift_percent=1).read_hold_us == 2


def test_an_election_timeout_outlasts_lost_heartbeats():
    replace(Settings(), heartbeat_ticks=3, election_ticks=9).validate()
    with pytest.raises(ConfigError, match="three heartbeats"):
        replace(Settings(), heartbeat_ticks=3, election_ticks=8).validate()
