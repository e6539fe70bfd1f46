"""RepeatLog suppresses repeated messages. ``say`` takes a level, a subject and a text."""

import logging

import pytest

from paxos_rsm.slot_log.transport import log
from paxos_rsm.slot_log.transport.log import RepeatLog


class Clock:
    """A clock in seconds that the test sets."""

    now = 0.0

    def __call__(self):
        return self.now


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def repeat_log(clock, caplog):
    """A RepeatLog on the test's clock, whose records go to ``caplog``."""
    caplog.set_level(logging.DEBUG)
    return RepeatLog(logging.getLogger("test"), clock)


def test_a_repeated_message_is_logged_once_per_subject(repeat_log, caplog):
    for _ in range(3):
        repeat_log.say(logging.WARNING, "a", "away")
        repeat_log.say(logging.INFO, "b", "away")
    assert [(r.levelname, r.message) for r in caplog.records] == [("WARNING", "away"), ("INFO", "away")]


def test_a_changed_message_is_logged(repeat_log, caplog):
    for text in ("away", "back", "away"):
        repeat_log.say(logging.INFO, "a", text)
    assert caplog.messages == ["away", "back", "away"]


def test_other_fields_are_a_change(repeat_log, caplog):
    for took_ms in (301, 301, 302):
        repeat_log.say(logging.INFO, "a", "slow", {"took_ms": took_ms})
    assert [(r.message, vars(r)["took_ms"]) for r in caplog.records] == [("slow", 301), ("slow", 302)]


def test_a_repeated_message_is_logged_again_after_five_minutes(repeat_log, clock, caplog):
    for clock.now in (0, 299, 301, 302):
        repeat_log.say(logging.INFO, "a", "100% away")
    assert caplog.messages == ["100% away"] * 2


def test_a_flapping_message_is_rate_limited(repeat_log, clock, caplog):
    for number in range(120):
        clock.now = number * 0.5
        repeat_log.say(logging.INFO, "a", ("open", "broken")[number % 2])
        repeat_log.say(logging.INFO, "b", "fine")
    assert len(caplog.messages) == log.CHANGES_A_MINUTE_MAX + 2
    assert "keeps changing" in caplog.messages[-1]
    clock.now = 60.0
    repeat_log.say(logging.INFO, "a", "open")
    assert caplog.messages[-1] == "open"


def test_subjects_are_bounded(repeat_log, monkeypatch):
    monkeypatch.setattr(log, "SUBJECTS_MAX", 3)
    for number in range(10):
        repeat_log.say(logging.INFO, str(number), "x")
    assert list(repeat_log._last) == ["7", "8", "9"]
