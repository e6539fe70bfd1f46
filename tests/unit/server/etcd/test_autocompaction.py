"""Automatic compaction in simulated hours, without a clock."""

import pytest

from paxos_rsm.config.definitions import Tuning
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.etcd.autocompaction import HOUR_MS, AutoCompaction, CompactionMode, parse_retention
from tests.support.raised import raised

PERIODIC, REVISION = CompactionMode.PERIODIC, CompactionMode.REVISION
MINUTE_MS = 60_000


def observe(auto, now_ms, revision, compacted):
    return auto.observe(now_ms, revision, compacted, lambda count: revision - count)


def compactions(auto, minutes, revisions_a_minute=1, start=0):
    """Returns (minute, revision) of every compaction. The store has revision 1 at minute 0."""
    compacted, found = -1, []
    for now_ms in range(start * MINUTE_MS, (start + minutes) * MINUTE_MS + 1, auto.interval_ms):
        revision = 1 + now_ms // MINUTE_MS * revisions_a_minute
        at = observe(auto, now_ms, revision, compacted)
        if at is not None:
            assert compacted < at <= revision
            compacted = at
            found.append((now_ms // MINUTE_MS, at))
    return found


def test_a_retention_of_three_hours_compacts_every_hour():
    assert compactions(AutoCompaction(PERIODIC, 3 * HOUR_MS), 420) == [
        (240, 61),  # after three hours there is nothing before revision 1
        (300, 121),
        (360, 181),
        (420, 241),
    ]


def test_a_short_retention_compacts_once_per_period():
    auto = AutoCompaction(PERIODIC, 10 * MINUTE_MS)
    assert auto.interval_ms == MINUTE_MS
    assert compactions(auto, 40) == [(20, 11), (30, 21), (40, 31)]


def test_a_retention_in_revisions_compacts_every_five_minutes():
    """At minute 10 the revision is 151, so keeping 100 revisions compacts at 51."""
    assert compactions(AutoCompaction(REVISION, 100), 20, revisions_a_minute=15) == [
        (10, 51),
        (15, 126),
        (20, 201),
    ]


@pytest.mark.parametrize("auto", [AutoCompaction(PERIODIC, 5 * MINUTE_MS), AutoCompaction(REVISION, 3)])
def test_an_idle_store_is_not_compacted_twice(auto):
    """``observe(now_ms, revision, compacted_revision)`` returns the revision at which to compact, or None."""
    found = [observe(auto, minute * MINUTE_MS, 50, -1) for minute in range(20)]
    first = next(at for at in found if at is not None)
    assert first in (50, 47)
    assert all(observe(auto, minute * MINUTE_MS, 50, first) is None for minute in range(20, 90))


def test_a_manual_compaction_is_not_repeated():
    """The store keeps 10 revisions, and a client has compacted at 25. Revision 30 needs nothing, and 50 needs 40."""
    auto = AutoCompaction(REVISION, 10)
    assert [observe(auto, at * MINUTE_MS, 30, 25) for at in (0, 5, 10)] == [None, None, None]
    assert observe(auto, 15 * MINUTE_MS, 50, 25) == 40


def test_a_new_leader_compacts_at_once():
    auto = AutoCompaction(PERIODIC, 10 * MINUTE_MS)
    for minute in range(25):
        auto.note(minute * MINUTE_MS, 1 + minute)
    assert compactions(auto, 15, start=25) == [(25, 16), (35, 26)]
    assert observe(AutoCompaction(REVISION, 10), 0, 50, -1) == 40


def test_late_observations_keep_too_much_rather_than_too_little():
    """``observe(now_ms, revision, compacted)`` returns the newest observed revision that is ten minutes old."""
    auto = AutoCompaction(PERIODIC, 10 * MINUTE_MS)
    assert observe(auto, 0, 5, -1) is None
    assert observe(auto, 7 * MINUTE_MS, 70, -1) is None
    assert observe(auto, 12 * MINUTE_MS, 120, -1) == 5
    assert observe(auto, 40 * MINUTE_MS, 400, 5) == 120


def test_retentions_are_read_as_in_etcd_and_the_settings_accept_the_same():
    """``texts`` maps each text to its periodic retention in ms, or None if invalid. Revision mode takes only digits."""
    too_long = "1" * 5000
    texts = {
        "1": HOUR_MS,
        "0": 0,
        "90s": 90_000,
        "1h30m": 5_400_000,
        "250ms": 250,
        "9" * 18: int("9" * 18) * HOUR_MS,
        **dict.fromkeys(
            ("h", "5d", "-1", "1h x", "1.5h", "٣h", " 1", "1\n", "\u0661", too_long, f"{too_long}h")
        ),
        "9" * 19: None,
    }
    for text, retention in texts.items():
        for mode in CompactionMode:
            expected = retention
            if mode is REVISION and retention is not None:
                expected = int(text) if text.isdigit() else None
            if expected is None:
                assert "retention" in raised(ConfigError, parse_retention, mode, text), text
            else:
                assert parse_retention(mode, text) == expected, text
            tuning = Tuning(auto_compaction_mode=mode.value, auto_compaction_retention=text)
            assert bool(raised(ConfigError, tuning.validate)) == (expected is None), text
    assert raised(ConfigError, parse_retention, PERIODIC, "0s")
    assert "keeps nothing" in raised(ConfigError, AutoCompaction, PERIODIC, 0)
