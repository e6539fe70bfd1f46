"""The server sends signs of life even while its event loop is busy.

``late_s`` is how long the event loop seems to be blocked. ``peer.alive`` lists the senders of keepalives.
"""

import threading

import pytest

from paxos_rsm.errors import InvariantViolation
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.busy_beacon import BUSY_MAX_S, BusyBeacon, decode_alive
from paxos_rsm.slot_log.transport.options import TransportOptions
from tests.unit.slot_log.transport.helpers import close, make_peers, start, until

OPTIONS = TransportOptions(alive_interval_ms=20)


async def test_a_busy_server_tells_its_peers_that_it_is_alive():
    peers = make_peers(3, OPTIONS)
    await start(*peers)
    busy, *others = peers
    busy.late_s = 1.0
    await until(lambda: all(len(peer.alive) > 2 for peer in others))
    assert {node for peer in others for node in peer.alive} == {busy.node}
    assert not busy.alive


async def test_an_error_does_not_end_the_keepalives():
    attempts = 0

    def channels():
        nonlocal attempts
        attempts += 1
        raise OSError(24, "Too many open files")

    signs = BusyBeacon(1, lambda: 1.0, bool, channels, OPTIONS)
    signs.start()
    await until(lambda: attempts > 1)
    signs.stop()


async def test_a_server_stops_if_a_keepalive_reveals_a_bug():
    peers = make_peers(2, OPTIONS)
    busy, other = peers
    bug = InvariantViolation("a bug")

    def fail(_node):
        raise bug

    object.__setattr__(other.transport._service, "on_alive", fail)  # the service is a record
    await start(*peers)
    busy.late_s = 1.0
    await until(lambda: bug in other.failed)
    await close(*peers)
    other.failed.clear()


@pytest.mark.parametrize(("late_s", "is_busy"), [(0.01, False), (0.03, True), (BUSY_MAX_S + 1, False)])
def test_an_event_loop_that_is_late_for_too_long_counts_as_hung(late_s, is_busy):
    assert BusyBeacon(1, lambda: late_s, bool, list, OPTIONS)._is_busy() is is_busy


async def test_an_event_loop_that_waits_for_a_device_counts_as_hung():
    signs = BusyBeacon(1, lambda: 1.0, bool, list, OPTIONS)
    device = threading.Event()

    def event_loop():
        signs.start()
        device.wait()

    thread = threading.Thread(target=event_loop)
    thread.start()
    await until(lambda: not signs._is_busy())
    signs.stop()
    device.set()
    thread.join()


def test_a_damaged_keepalive_is_refused():
    with pytest.raises(MalformedMessage, match="2 bytes are not an AliveRequest"):
        decode_alive(b"\xff\xff")
