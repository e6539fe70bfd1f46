"""Limits that follow from the default transport options."""

from paxos_rsm.slot_log.transport.options import TransportOptions, wire_limits


def test_frames_of_the_releases_before_are_accepted():
    """Earlier releases send up to 512 KiB of small messages and a part of 256 KiB in one frame."""
    assert wire_limits(TransportOptions()).message_bytes_max > (512 + 256 + 64) * 1024


def test_a_dead_link_is_noticed_within_four_seconds():
    limits = wire_limits(TransportOptions())
    assert limits.ping_after_s + limits.ping_timeout_s == 4


def test_a_peer_that_returns_is_met_within_a_second():
    """At worst an attempt has just begun and gets no answer."""
    assert TransportOptions().redial_ms <= 950
