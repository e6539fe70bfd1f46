"""Parsing durations, sizes and switches."""

from paxos_rsm.util.units import SPOKEN_DURATION_MS, human_bytes, parse_duration_ms, parse_size, parse_switch
from tests.support.raised import raised


def test_durations():
    for text, wanted in (
        *(("5", 5_000), ("500ms", 500), ("1.5s", 1_500), (".5 S", 500)),
        *(("2m", 120_000), (" 1h30m5s ", 5_405_000)),
    ):
        assert parse_duration_ms(text, bare="s") == wanted, text
    for text in ("", "x", "-1s", "1 parsec", "1s 2", "1e9s", "\u0663s", "9" * 1_000 + "s"):
        assert "is not a duration: write 500ms" in raised(ValueError, parse_duration_ms, text, "s"), text


def test_sizes():
    for text, wanted in (
        *(("7", 7), ("7 B", 7), ("1k", 1_024), ("1Ki", 1_024), ("1KiB", 1_024)),
        *(("1kB", 1_000), ("1.5GiB", 3 << 29), ("2T", 2 << 40)),
    ):
        assert parse_size(text) == wanted, text
    for text in ("", "MiB", "-1", "1 PiB", "1MB2", "9" * 1_000):
        assert "is not a size: write bytes" in raised(ValueError, parse_size, text), text


def test_switches():
    assert [parse_switch(text) for text in ("TRUE", "yes", " on ", "1")] == [1] * 4
    assert [parse_switch(text) for text in ("False", "no", "off", "0")] == [0] * 4
    assert "neither on nor off" in raised(ValueError, parse_switch, "2")


def test_sizes_for_people():
    sizes = (None, 1023, 1536, 5 << 30, 5 << 40)
    assert list(map(human_bytes, sizes)) == ["", "1023 B", "1.5 KiB", "5.0 GiB", "5120.0 GiB"]


def test_spoken_durations():
    for text, seconds in {
        "5min": 300,
        "1 Hour 30 mins": 5_400,
        "1.5d": 129_600,
        "2 weeks": 1_209_600,
    }.items():
        assert parse_duration_ms(text, "s", SPOKEN_DURATION_MS) == seconds * 1_000, text
        raised(ValueError, parse_duration_ms, text, "s")
