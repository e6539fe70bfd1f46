"""When a server counts as much nearer, and when it is surveyed."""

import pytest

from paxos_rsm.client.transport.server_rtts import SURVEY_S, ServerRtts


def surveyed(**round_trips_ms):
    """Returns a table with these round-trip times in ms, for servers of cluster 7."""
    rtts = ServerRtts()
    for endpoint, round_trip_ms in round_trips_ms.items():
        rtts.measured(endpoint, round_trip_ms / 1000)
        rtts.passed(endpoint, 7, now=0)
    return rtts


@pytest.mark.parametrize(
    ("a", "b", "c", "nearer"),
    [(4, 0.1, 0.1, None), (100, 70, 80, None), (225, 80, 1, "c"), (80, 2, 1, "b"), (1, 80, 225, None)],
)
def test_only_a_large_difference_counts_and_the_order_decides_among_equals(a, b, c, nearer):
    """The client uses ``a``. ``nearer`` is the server to which it should move, if any."""
    assert surveyed(a=a, b=b, c=c).nearer("a", "abc") == nearer


def test_a_busy_moment_does_not_make_a_server_distant():
    rtts = surveyed(a=1, b=1)
    rtts.measured("a", 0.4)
    assert not rtts.is_far("a")
    assert rtts.nearer("a", "ab") is None


def test_a_server_of_another_cluster_is_never_nearer():
    rtts = surveyed(a=80, b=1)
    rtts.passed("b", 8, now=0)
    assert rtts.nearer("a", "ab") is None


def test_a_server_that_failed_is_surveyed_with_back_off_and_may_come_back_elsewhere():
    rtts, now = surveyed(a=80, b=1), 0
    for pause_s in (1, 2, 4, 8, 10, 10):
        rtts.failed("b", now)
        assert rtts.nearer("a", "ab") is None
        now += pause_s
        # Not before the pause is over, and then only once.
        assert [rtts.begin_survey("b", at) for at in (now - 0.1, now, now)] == [False, True, False]
    rtts.measured("b", 0.2)
    rtts.passed("b", 7, now)
    assert rtts.round_trip_s("b") == 0.2
    assert not rtts.begin_survey("b", now + SURVEY_S - 1)


def test_one_election_does_not_make_the_leader_distant():
    """A single slow answer of the leader is ignored. Two in a row count."""
    rtts, seen = ServerRtts(), []
    for after_s in (0.002, 1.3, 0.002, 0.6, 0.6):
        rtts.leader_answered(after_s)
        seen.append(rtts.leader_s)
    assert seen == [0.002, 0.002, 0.002, 0.002, 0.6]


def test_a_client_moves_away_from_a_lagging_server_but_not_to_one():
    rtts = surveyed(a=225, b=1, c=80)
    for endpoint in "ab":
        rtts.passed(endpoint, 7, now=0, is_lagging=True)
    assert rtts.nearer("a", "abc") == "c"
