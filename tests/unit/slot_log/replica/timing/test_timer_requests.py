"""Timers that the leader restarts without the log, while leaders are cut off, replaced and killed.

``servers[n]`` is a replica, and ``servers.run(ticks)`` ticks and delivers all messages. ``servers.open(n)``
attaches a client, whose ``submit`` takes a sequence number and commands. ``lossy`` lists the message types that are
lost.
"""

import pytest

from paxos_rsm.machines.base import Timer
from paxos_rsm.paxos import messages as m
from paxos_rsm.slot_log.replica.timing import timers
from paxos_rsm.slot_log.replica.timing.timer_requests import TRIES_MAX
from tests.unit.slot_log.replica import harness
from tests.unit.slot_log.replica.harness import SETTINGS, Servers

TICKS = 4 * SETTINGS.election_ticks
"""The time of each timer but SHORT, whose time is a tick."""
SHORT = 1


class Alarms(harness.Journal):
    """A machine with timers. Every command arms the timer with its number."""

    def __init__(self):
        super().__init__()
        self.armed = {}
        self.ended = []
        self._taken = []

    def apply(self, command, at):
        self.armed[int(command)] = len(self.commands) + 1
        duration_ms = 25 * (1 if int(command) == SHORT else TICKS)
        self._taken.append(Timer(int(command), len(self.commands) + 1, duration_ms))
        return super().apply(command, at)

    def take_timers(self):
        taken, self._taken = self._taken, []
        return taken

    def is_armed(self, timer):
        return timer in self.armed

    def time_out(self, timeouts, at):
        for timer, armed in timeouts:
            if self.armed.get(timer) == armed:
                del self.armed[timer]
                self.ended.append(timer)


@pytest.fixture
def servers(monkeypatch):
    """Three servers with the Alarms machine and an elected leader. A tick is 25 ms."""
    monkeypatch.setattr(harness, "Journal", Alarms)
    monkeypatch.setattr(timers, "REPEAT_MS", 25)
    servers = Servers()
    servers.elect()
    return servers


class Holder:
    """Keeps a timer running through one server, as the Lease service does."""

    def __init__(self, servers, number):
        self.servers, self.number = servers, number
        self.client = servers.open(number)
        self.seq = 0
        self.told = []

    def arm(self, timer=7):
        self.seq += 1
        self.client.submit(self.seq, b"%d" % timer)
        self.servers.run()

    def ask(self, *timers, restarts=True):
        """Asks the leader about these timers, and by default to restart them. ``told`` gets the reply."""
        self.told.clear()
        self.servers[self.number].timer_requests.ask(timers, self.told.append, restarts=restarts)
        self.servers.turn(self.number)

    def renew(self, timer=7):
        """Restarts a timer, or arms it again. Returns whether a command was necessary."""
        self.ask(timer)
        self.servers.deliver_all()
        (answer,) = self.told
        if answer is not None and answer[0] >= 0:
            return False
        self.arm(timer)
        return True


def until_another_leads(servers, former):
    """Runs until another server than ``former`` leads, and returns it."""
    for _ in range(300):
        servers.run()
        if servers.leading and former not in servers.leading:
            return servers.leader
    raise AssertionError("no other leader")


def ended(servers):
    """Returns the expired timers of each running server."""
    return [server.journal.ended for server in servers.servers.values() if server.up]


@pytest.mark.slow
@pytest.mark.parametrize("at_leader", [True, False])
def test_a_timer_runs_as_long_as_it_is_restarted_and_the_log_does_not_grow(servers, at_leader):
    holder = Holder(servers, servers.leader if at_leader else servers.others[0])
    holder.arm()
    slots = servers[1].node.decided_through
    for _ in range(5):
        servers.run(TICKS - 5)
        assert not holder.renew()
    assert servers[1].node.decided_through == slots

    servers.run(TICKS - 5)
    assert ended(servers) == [[]] * 3
    servers.run(10)
    assert ended(servers) == [[7]] * 3


def test_the_leader_tells_the_time_that_is_left(servers):
    holder = Holder(servers, servers.others[0])
    holder.arm()
    servers.run(10)
    holder.renew()
    servers.run(10)
    holder.ask(7, 8, restarts=False)
    servers.deliver_all()
    ((left_ms, nothing),) = holder.told
    assert (TICKS - 12) * 25 <= left_ms <= (TICKS - 6) * 25
    assert nothing == 0


def test_a_follower_that_cannot_apply_the_slot_of_the_reply_acknowledges_no_restart(servers):
    holder = Holder(servers, servers.others[0])
    holder.arm()
    holder.ask(7)
    follower = servers[holder.number]
    (request_id,) = follower.timer_requests._asked
    follower.timer_requests.answered(
        m.TimerReply(request_id, follower.machine.applied_slot + 1, (1000,), False)
    )
    assert holder.told == []
    follower.reads.fail_all()  # as when its state has turned out to be wrong
    assert holder.told == [None]


def test_a_leader_that_was_replaced_acknowledges_no_restart(servers):
    former = servers.leader
    holder = Holder(servers, former)
    holder.arm()
    servers.isolate(former)
    holder.ask(7)
    assert holder.told == [], "acknowledged without a quorum"

    until_another_leads(servers, former)
    servers.cut = set()
    servers.run(20)
    assert holder.told == [None]


def test_a_member_that_cannot_hear_the_leader_asks_through_another_one(servers):
    first, (cut, other) = servers.leader, servers.others
    holder = Holder(servers, cut)
    holder.arm()
    servers.cut = {(first, cut), (cut, first)}
    servers.run(2 * SETTINGS.election_ticks)
    assert servers.leader == first
    assert servers[cut].node.route[::2] == (first, other)
    assert not holder.renew()


def test_a_request_that_is_lost_is_given_up(servers):
    holder = Holder(servers, servers.others[0])
    holder.arm()
    servers.lossy = {m.TimerRequest}
    holder.ask(7)
    servers.run(TRIES_MAX * servers[1].settings.resend_ticks - 1)
    assert holder.told == []
    servers.run(1)
    assert holder.told == [None]


@pytest.mark.parametrize("is_lost", [True, False])
def test_the_answer_to_a_late_request_or_to_its_repetition_counts(servers, is_lost):
    asker = servers.others[0]
    holder, answers = Holder(servers, asker), []
    holder.arm()
    servers[asker].timer_requests.ask([7], answers.append, restarts=False)
    servers.turn(asker)
    first, servers.wire = servers.wire, []
    servers.lossy = set() if is_lost else {m.TimerRequest}
    servers.run(servers[1].settings.resend_ticks + 1)
    servers.lossy, servers.wire = set(), [] if is_lost else first
    servers.run(1)
    assert [len(each) for each in answers] == [1]


def test_a_timeout_of_a_former_leader_that_is_decided_late_ends_no_renewed_timer(servers):
    """The first leader is cut off. Its log has a command in slot s, and the time-out in slot s + 1.

    The second leader only decides slot s. The third finds the time-out and has to propose it again.
    """
    holders = {number: Holder(servers, number) for number in servers.servers}
    first = servers.leader
    holders[first].arm()
    servers.run(TICKS - 2)
    servers.isolate(first)
    slots = servers[first].node.log.max_slot
    holders[first].client.submit(holders[first].seq + 1, b"8")
    while servers[first].node.log.max_slot < slots + 2:
        servers[first].tick()
        servers.turn(first)
    servers.stop(first)
    second = until_another_leads(servers, first)
    servers.run(3)
    assert servers[second].node.log.max_slot == slots + 1

    holders[second].renew()
    assert ended(servers) == [[]] * 2
    servers.stop(second)
    servers.servers[first].up = True
    servers.cut = set()
    until_another_leads(servers, first) if servers[first].node.proposer.leading else servers.elect()
    servers.run(3)
    assert ended(servers) == [[]] * 2


def test_a_new_leader_lets_no_timer_run_out_before_it_has_decided_an_entry(servers):
    """It may have lost the leadership before it began, and have learned of the timer by its successor."""
    holder = Holder(servers, servers.others[0])
    first = servers.leader
    holder.arm(SHORT)
    servers.stop(first)
    servers.lossy = {m.Accepted}
    second = until_another_leads(servers, first)
    node = servers[second].node
    for _ in range(SETTINGS.election_ticks):
        servers.run()
        assert node.proposer.leading
        assert node.log.max_slot == node.proposer.leading.recovery_end
    servers.lossy = set()
    servers.run(10)
    assert ended(servers) == [[SHORT]] * 2
