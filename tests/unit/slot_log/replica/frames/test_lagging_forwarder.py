"""What a follower forwards to a new leader. In ``frames``, (1, 1) is command 1, and (2, 0) a probe after it."""

import pytest

from paxos_rsm.paxos import messages as m
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.slot_log.replica.frames.local_sessions import SMALL_FRAME_BYTES
from tests.unit.slot_log.replica.harness import SETTINGS, Servers

LARGE = bytes(SMALL_FRAME_BYTES)


class NarrowLinks(Servers):
    """Three servers. While ``is_narrow``, no entry reaches the follower ``slow``."""

    slow, is_narrow = 0, False

    def __init__(self):
        super().__init__(resend_ticks=1_000)
        self.frames = []
        self.elect()
        self.successor, self.slow = self.others
        self.client = self.open(self.slow)

    def _post(self, sender, envelopes):
        for each in envelopes:
            if sender == self.slow and type(each.message) is m.Forward:
                frames = map(decode_frame, each.message.frames)
                self.frames += [(frame.first_seq, len(frame.commands)) for frame in frames]
            if not (
                self.is_narrow and each.to == self.slow and type(each.message) in (m.Accept, m.CatchUpReply)
            ):
                super()._post(sender, [each])

    def fall_behind(self):
        self.is_narrow = True
        self.open(self.leader)
        self.run(3 * SETTINGS.election_ticks)
        assert self[self.slow].node.is_lagging

    def change_leader(self):
        self[self.leader].node.hand_over(self.successor)
        self.run(3)
        assert self.leader == self.successor

    def reconnect(self):
        self[self.slow].peer_up(self.leader)
        self.run(3)

    def catch_up(self):
        self.is_narrow = False
        self.run(20 * SETTINGS.election_ticks)


@pytest.mark.slow
@pytest.mark.parametrize("change_route", [NarrowLinks.change_leader, NarrowLinks.reconnect])
@pytest.mark.parametrize("is_lost", [False, True])
def test_a_lagging_follower_probes_and_resends_only_what_was_lost(change_route, is_lost):
    servers = NarrowLinks()
    servers.fall_behind()
    servers.lossy = {m.Forward} if is_lost else set()
    servers.client.submit(1, LARGE)
    servers.lossy, servers.frames = set(), []
    change_route(servers)
    assert set(servers.frames) == {(2, 0)}

    servers.catch_up()
    assert servers.frames.count((1, 1)) == is_lost
    assert servers.client.sink.answers == {1: b"1"}
    assert servers.journal(servers.slow) == [LARGE]


@pytest.mark.parametrize(("lags", "command"), [(True, b"small"), (False, LARGE)], ids=["small", "no lag"])
def test_other_frames_are_resent_at_once(lags, command):
    servers = NarrowLinks()
    if lags:
        servers.fall_behind()
    servers.lossy = {m.Forward}
    servers.client.submit(1, command)
    servers.lossy = set()
    servers.change_leader()
    assert servers.journal(servers.leader) == [command]


def test_a_frame_that_arrived_without_a_route_does_not_wait_for_the_probe():
    servers = NarrowLinks()
    servers.fall_behind()
    servers.client.submit(1, LARGE)
    for peer in (servers.leader, servers.successor):
        servers[servers.slow].peer_down(peer)
    servers.frames = []
    servers.client.submit(2, b"new", deliver=False)
    assert not servers.frames
    servers.run(SETTINGS.election_ticks)
    assert (1, 1) not in servers.frames
    assert servers.journal(servers.leader) == [LARGE, b"new"]
