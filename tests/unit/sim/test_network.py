"""Streams and messages between servers that only receive."""

from collections import defaultdict
from dataclasses import replace

import pytest

from paxos_rsm.codec.messages import encode_message
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import Accept, Accepted, CatchUp, CatchUpReply, Envelope, Forward, Promise
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, Batch, ConfigChange
from paxos_rsm.sim import network as network_module
from paxos_rsm.sim.network import GRACE_TICKS, LATE_TICKS_MAX, RETRY_TICKS, MessageNetwork
from paxos_rsm.sim.scenario import ELECTION_TICKS, TICK_UNITS
from paxos_rsm.sim.server import Seen
from paxos_rsm.sim.stage import Stage
from paxos_rsm.transport.handshake import Hello, PeerBook, RefusalReason
from tests.unit.paxos.harness import members
from tests.unit.sim.helpers import broken, pass_units, scenario

SOON = 10 * TICK_UNITS


class Listener:
    """A peer that records everything it receives."""

    def __init__(self, number, network):
        self.number = number
        self.node = 10 + number
        self.life = 1
        self.boots = 1
        self.cluster_id = 7
        self.formed = False
        self.up = False
        self.paused_until = 0
        self.book = PeerBook({101, 102, 103})
        self.seen = defaultdict(Seen)
        self.is_old = False
        self.durable_record = 0
        self.known = None
        self.heard = []
        self.streams = []
        self.refusals = []
        self._network = network

    @property
    def member(self):
        return Member(self.node, 100 + self.number, f"n{self.number}", f"http://n{self.number}:2380")

    def hello(self):
        return Hello(self.cluster_id, self.member, self.boots, NO_BALLOT, self.formed, process=self.life)

    def refused(self, refusal):
        self.refusals.append(refusal)
        self.die()

    def peer_up(self, member):
        self.streams.append(("up", member.incarnation))

    def peer_down(self, node):
        self.streams.append(("down", node))

    def receive(self, sender, message):
        self.heard.append((sender, message))

    def understands(self, message):
        return True

    @property
    def configuration(self):
        return self.known

    # for the tests

    def start(self):
        self.up = True
        self._network.came_up(self)

    def die(self):
        self.up = False
        self._network.went_down(self)
        self.life += 1
        self.boots += 1

    def say(self, to, *messages):
        self._network.send(self, [Envelope(to.node, message) for message in messages])

    @property
    def slots(self):
        """The slots of the :func:`numbered` messages that it received."""
        return [message.first for _, message in self.heard if isinstance(message, CatchUp)]


def numbered(numbers):
    return [CatchUp(n, n) for n in numbers]


class Net:
    """Two or three listeners and the network between them."""

    def __init__(self, *, seed=1, connected=True, count=2, **changes):
        self.stage = Stage(seed, True)
        self.network = MessageNetwork(self.stage, scenario(**changes))
        self.all = [Listener(number, self.network) for number in range(1, count + 1)]
        self.network.peers = {each.number: each for each in self.all}
        self.a, self.b = self.all[:2]
        if connected:
            for each in self.all:
                each.start()
            self.pass_units(SOON)
            for each in self.all:
                each.streams.clear()

    def pass_units(self, units=SOON):
        pass_units(self.stage, units)


class TestStreams:
    def test_all_who_start_find_each_other(self):
        net = Net(connected=False, count=3)
        for each in net.all:
            each.start()
            net.pass_units()
        assert net.network.connected() == [(1, 2), (1, 3), (2, 3)]
        assert [sorted(each.streams) for each in net.all] == [
            [("up", 12), ("up", 13)],
            [("up", 11), ("up", 13)],
            [("up", 11), ("up", 12)],
        ]

    def test_nothing_is_said_without_a_stream(self):
        net = Net(connected=False)
        net.a.start()
        net.b.start()
        net.a.say(net.b, *numbered([1]))
        net.pass_units()
        net.a.say(net.b, *numbered([2]))
        net.a.say(net.all[0], *numbered([3]))
        net.network.send(net.a, [Envelope(99, CatchUp(4, 4))])  # an unknown server
        net.pass_units()
        assert net.b.heard == [(11, CatchUp(2, 2))]

    @pytest.mark.parametrize("cut", [(1, 2), (2, 1)])
    def test_a_stream_needs_both_directions(self, cut):
        net = Net(connected=False)
        net.network.cuts.add(cut)
        net.a.start()
        net.b.start()
        net.pass_units()
        assert net.network.connected() == []
        net.network.cuts.clear()
        net.pass_units((RETRY_TICKS + 1) * TICK_UNITS)
        assert net.network.connected() == [(1, 2)]

    def test_a_broken_stream_is_told_to_both_and_opened_again(self):
        net = Net()
        net.network.break_stream(net.a, net.b)
        assert net.network.connected() == []
        assert (net.a.streams, net.b.streams) == ([("down", 12)], [("down", 11)])
        net.network.break_stream(net.a, net.b)  # there is no stream
        net.pass_units()
        assert net.network.connected() == [(1, 2)]
        assert (net.a.streams, net.b.streams) == ([("down", 12), ("up", 12)], [("down", 11), ("up", 11)])

    def test_the_death_of_a_peer_is_learned_soon_or_when_it_comes_back(self):
        learned = set()
        for seed in range(20):
            net = Net(seed=seed)
            net.b.die()
            assert net.network.connected() == []
            net.pass_units()
            learned.add(tuple(net.a.streams))
            net.b.start()
            net.pass_units()
            # In both cases the old stream ends before the new one opens.
            assert net.a.streams == [("down", 12), ("up", 12)]
            assert net.b.streams == [("up", 11)]
        assert learned == {(), (("down", 12),)}


class TestRefusals:
    def test_a_fatal_one_is_told_to_who_is_refused(self):
        net = Net(connected=False)
        net.b.boots = 5
        net.a.book.hear(net.b.hello())
        net.b.boots, net.b.life = 2, 9
        net.a.start()
        net.b.start()
        net.pass_units()
        assert [refusal.reason for refusal in net.b.refusals] == [RefusalReason.ROLLED_BACK]
        assert net.a.refusals == []
        assert net.network.connected() == []
        assert net.stage.fired["refused"] == 1
        assert any("n1 refuses n2: member" in line for line in net.stage.trace or [])

    def test_another_one_is_tried_again(self):
        net = Net(connected=False)
        net.b.cluster_id = 8
        net.a.start()
        net.b.start()
        net.pass_units(3 * ELECTION_TICKS * TICK_UNITS)
        assert net.stage.fired["refused"] >= 2
        assert net.a.refusals == net.b.refusals == []
        net.b.cluster_id = 7
        net.pass_units(2 * ELECTION_TICKS * TICK_UNITS)
        assert net.network.connected() == [(1, 2)]

    def test_what_was_told_at_the_start_is_remembered(self):
        net = Net()
        net.b.die()
        net.b.boots = 1  # started on a copy of its directory
        net.b.start()
        net.pass_units()
        assert [refusal.reason for refusal in net.b.refusals] == [RefusalReason.ROLLED_BACK]

    @pytest.mark.parametrize(
        "message", [Promise(Ballot(5, 11), 1, None, (), ()), Accepted(Ballot(5, 11), (1,))]
    )
    def test_and_so_is_what_was_promised_since(self, message):
        net = Net()
        net.b.say(net.a, message)
        net.pass_units()
        net.b.die()
        net.b.start()  # its Hello has no promise
        net.pass_units()
        assert [refusal.reason for refusal in net.b.refusals] == [RefusalReason.ROLLED_BACK]

    def test_who_is_not_named_by_the_configuration_is_not_heard_for_long(self):
        net = Net()
        net.a.say(net.b, *numbered([1]))
        net.pass_units()
        members = (net.b.member, Member(99, 101, "n1", "http://n1:2380"))
        net.b.book.form(Configuration(7, members, QuorumSizes.majority(2)))
        net.network.formed(net.b)
        net.a.say(net.b, *numbered([2]))
        net.pass_units(1)  # the others may still need it
        net.pass_units(GRACE_TICKS * TICK_UNITS)
        net.a.say(net.b, *numbered([3]))
        net.pass_units()
        assert net.b.slots == [1, 2]


class TestMessages:
    def test_a_cut_has_a_direction(self):
        net = Net()
        net.network.cuts.add((1, 2))
        net.a.say(net.b, *numbered([1, 2]))
        net.b.say(net.a, *numbered([3]))
        net.pass_units()
        assert (net.b.slots, net.a.slots) == ([], [3])
        assert net.stage.fired["cut"] == 2
        net.network.cuts.clear()
        net.a.say(net.b, *numbered([4]))
        net.pass_units()
        assert net.b.slots == [4]

    @pytest.mark.parametrize("fifo", [True, False])
    def test_in_order_or_not(self, fifo):
        net = Net(fifo=fifo, delay_units=1500)
        for n in range(50):
            net.a.say(net.b, *numbered([n]))
            net.pass_units(100)
        net.pass_units()
        assert sorted(net.b.slots) == list(range(50))
        assert (net.b.slots == list(range(50))) is fifo
        assert bool(net.stage.fired["reorder"]) is not fifo

    def test_late_ones_come_again_much_later(self):
        net = Net(late=1.0)
        net.a.say(net.b, *numbered(range(20)))
        net.pass_units(TICK_UNITS - 1)
        assert net.b.slots == list(range(20))
        net.pass_units(LATE_TICKS_MAX * TICK_UNITS // 8)
        early = len(net.b.slots)
        assert 20 < early < 40
        net.pass_units(LATE_TICKS_MAX * TICK_UNITS)
        assert sorted(net.b.slots) == sorted([*range(20), *range(20)])
        assert net.stage.fired["late"] == 20

    @pytest.mark.parametrize("who", ["sender", "receiver"])
    @pytest.mark.parametrize("carry", [True, False])
    def test_after_a_restart_they_come_where_streams_carry(self, who, carry):
        net = Net(late=1.0, streams_carry=carry)
        net.a.say(net.b, *numbered(range(20)))
        net.pass_units(TICK_UNITS - 1)
        soon = len(net.b.slots)
        assert set(net.b.slots) == set(range(20))
        restarted = net.a if who == "sender" else net.b
        restarted.die()
        restarted.start()
        net.pass_units(LATE_TICKS_MAX * TICK_UNITS)
        assert len(net.b.slots) == (40 if carry else soon)
        assert net.stage.fired["stale"] == len(net.b.slots) - soon
        assert soon < 40

    def test_nothing_reaches_another_incarnation(self):
        net = Net(late=1.0, streams_carry=True)
        net.a.say(net.b, *numbered(range(20)))
        net.b.die()
        net.b.node = 22
        net.b.start()
        net.pass_units(LATE_TICKS_MAX * TICK_UNITS)
        assert net.network.connected() == [(1, 2)]
        assert net.b.slots == []

    def test_a_paused_peer_hears_when_it_goes_on(self):
        net = Net(streams_carry=False)
        net.b.paused_until = net.stage.now + SOON
        net.a.say(net.b, *numbered(range(5)))
        net.pass_units(SOON - 1)
        assert net.b.slots == []
        net.pass_units(2)
        assert net.b.slots == list(range(5))


class TestTheWire:
    MESSAGE = Accept(Ballot(3, 11), 4, Batch(b"frames"), 2)

    def test_messages_pass_through_their_format(self):
        net = Net(encoded=True)
        net.a.say(net.b, self.MESSAGE)
        net.pass_units()
        ((_, heard),) = net.b.heard
        assert heard == self.MESSAGE
        assert heard is not self.MESSAGE
        assert net.stage.fired["encoded"] == 1

    def test_a_format_that_loses_something_is_told(self, monkeypatch):
        net = Net(encoded=True)

        def forgetful(message):
            assert isinstance(message, Accept)
            return encode_message(Accept(message.ballot, message.slot, message.entry, 0))

        monkeypatch.setattr(network_module, "encode_message", forgetful)
        with broken("wire", "comes out of its wire format as Accept("):
            net.a.say(net.b, self.MESSAGE)

    @pytest.mark.parametrize(
        "message",
        [
            Forward((b"x" * 196, b"x" * 196, b"x" * 196, b"x" * 197)),
            Accept(Ballot(3, 11), 4, Batch(bytes(769)), 2),
            CatchUpReply(Ballot(3, 11), ((4, Batch(bytes(368))), (5, Batch(bytes(369)))), 5),
            Promise(
                Ballot(3, 11), 4, None, ((4, Ballot(1, 11), Batch(bytes(368))),), ((5, Batch(bytes(369))),)
            ),
        ],
    )
    def test_a_message_that_no_peer_would_take_is_an_error_of_its_sender(self, message):
        settings = Settings(entry_bytes_max=300, chunk_bytes_max=200)
        net = Net(settings=settings)
        with broken("wire", f"n1 sends a {type(message).__name__} of about 801 bytes; a peer"):
            net.a.say(net.b, message)
        larger = Net(settings=replace(settings, chunk_bytes_max=201))
        larger.a.say(larger.b, message, Accept(Ballot(3, 11), 4, ConfigChange(members(7)), 2))
        larger.pass_units()
        assert len(larger.b.heard) == 2
