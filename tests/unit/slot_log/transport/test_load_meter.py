"""Which traffic lets a peer be silent for longer."""

import pytest

from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.slot_log.transport.load_meter import SLOW_MEMORY_S, LoadMeter

PIECE, HEARTBEAT = 65_536, 50
TICK_S, TICKS = 0.05, 40

# Each maps a tick to the sent bytes, the received bytes, the incomplete message, and the delay of outgoing data.
SLOW = {
    "a message arrives slowly": lambda tick: (0, tick * PIECE, 1, 0),
    "a message leaves slowly": lambda tick: (tick * PIECE, tick * HEARTBEAT, None, 0.3),
    "small entries pass a long queue": lambda tick: (0, tick * 10_000, None, 0.6),
}
NOT_SLOW = {
    "quick messages follow each other": lambda tick: (tick * PIECE, tick * PIECE, tick // 4, 0.2),
    "the peer is frozen": lambda tick: (PIECE, PIECE, 1, tick * TICK_S),
    "the link trickles": lambda tick: (PIECE, tick // 12 * PIECE, 1, tick * TICK_S),
    "only heartbeats are late": lambda tick: (tick * HEARTBEAT, tick * HEARTBEAT, None, 0.6),
}


@pytest.mark.parametrize("case", SLOW | NOT_SLOW)
def test_bulk_data_is_slow_only_if_it_is_delayed_while_frames_keep_arriving(case):
    meter = LoadMeter()
    for tick in range(TICKS):
        meter.sample(tick * TICK_S, *(SLOW | NOT_SLOW)[case](tick))
    assert meter.is_slow(TICKS * TICK_S + 2.5) == (case in SLOW)
    assert not meter.is_slow(TICKS * TICK_S + SLOW_MEMORY_S)


@pytest.mark.parametrize(("bytes_per_s", "buffers_less"), [(250_000, True), (10_000_000, False)])
def test_a_slow_link_waits_longer_for_pings_and_buffers_less_if_it_is_narrow(bytes_per_s, buffers_less):
    meter, usual = LoadMeter(), Limits()
    for tick in range(TICKS):
        meter.sample(tick * TICK_S, int(tick * TICK_S * bytes_per_s), tick * HEARTBEAT, None, 0.3)
    fitted = meter.fit(usual, TICKS * TICK_S)
    assert fitted.ping_timeout_s > usual.ping_timeout_s
    assert (fitted.not_sent_bytes < usual.not_sent_bytes) == buffers_less
    assert meter.fit(usual, TICKS * TICK_S + SLOW_MEMORY_S) == usual
