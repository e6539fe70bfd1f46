from paxos_rsm.net.builtin.limits import Limits


def test_a_connection_can_hold_what_it_promises():
    limits = Limits()
    assert limits.unread_bytes_max >= limits.stream_window_bytes
    assert limits.unread_bytes_max >= limits.message_bytes_max
    assert limits.header_block_bytes_max <= limits.header_list_bytes_max


def test_the_stream_window_suffices_for_a_fast_link_with_high_latency():
    """1 Gbit/s with a round trip of 50 ms, while the updates for a quarter of the window are in flight."""
    assert Limits().stream_window_bytes * 3 / 4 >= 1e9 / 8 * 0.05


def test_bursts_of_real_clients_are_no_attack():
    """10,000 watches on one connection, and as many deadlines that expire together."""
    limits = Limits()
    assert limits.streams_max >= 10_000
    assert limits.strikes_max >= 5 * 10_000
