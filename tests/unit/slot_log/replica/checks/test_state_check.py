"""The comparison of whole states, with a fake clock and log. unit/server/admin/test_differences.py has whole servers.

Member 1 leads, so member 2 logs the marks.
"""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.slot_log.codec.frames import DIGEST_POINT, commands_frame, decode_frame
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Difference, StateVerdict
from paxos_rsm.slot_log.replica.checks.hashers import ChildHashes
from paxos_rsm.slot_log.replica.checks.state_check import CHILD_REST, StateCheck
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from tests.unit.slot_log.replica.harness import Journal

TICK_S = 0.25
FOUND_S = 15
"""Seconds within which the manual promises a finding."""
LARGE_BYTES = (64 << 20) + 1
COMMAND = commands_frame(1 << 16, 1, 1, [b"x"])
KEEP_ALIVE = commands_frame(1 << 16, 1, 1, [])


class TimedJournal(Journal):
    """Records the time of each hash. A hash takes ``cost_s`` on the clock that times work, and none on the other."""

    def __init__(self, group):
        super().__init__()
        self._group, self.state, self.cost_s, self.work_s, self.hashed_at = group, b"same", 0.0, 0.0, []

    def digest(self):
        self.hashed_at.append(self._group.now)
        self.work_s += self.cost_s
        if isinstance(self.state, Exception):
            raise self.state
        return self.state


class Group:
    """Members whose log decides each proposal at once. ``group[n]`` is the StateCheck of member n."""

    def __init__(self, voters=(1, 2, 3), learners=()):
        self.now, self.slot = 0.0, 0
        self.marks = []
        """The proposer and the time of each mark."""
        self.configuration = SimpleNamespace()
        self.configure(voters, learners)
        self.route = SimpleNamespace(leader=1)
        self.checks, self.nodes, self.machines, self.results, self._proposed = {}, {}, {}, {}, []
        for number in (*voters, *learners):
            self.machines[number] = TimedJournal(self)
            self.start(number)

    def __getitem__(self, number):
        return self.checks[number]

    def configure(self, voters, learners=()):
        self.configuration.nodes = frozenset(voters)
        self.configuration.everybody = frozenset({*voters, *learners})

    def set_leader(self, *, is_known):
        """Without a leader, there are no marks."""
        for node in self.nodes.values():
            node.route = self.route if is_known else None

    def create(self, number, hasher=None, **settings):
        machine = self.machines[number]
        self.nodes[number] = node = SimpleNamespace(
            me=number,
            configuration=self.configuration,
            route=self.route,
            waits_for_state=False,
            is_lagging=False,
            propose=lambda frames: self._proposed.append((number, frames)),
        )
        clock = SimpleNamespace(tick=TICK_S, now=lambda: self.now, work_s=lambda: machine.work_s)
        options = ReplicaSettings(digest_point_ticks=int(10 / TICK_S), **settings)
        return StateCheck(node, SessionMachine(machine, decode_frame), options, clock, hasher)

    def start(self, number, size=0, **settings):
        """Starts or restarts a member, and forgets its earlier hashes."""
        self.machines[number].hashed_at.clear()
        self.checks[number] = self.create(number, **settings)
        self.checks[number].start(size)

    def stop(self, number):
        del self.checks[number]

    def log(self, *frames):
        self.slot += 1
        for check in self.checks.values():
            check.applied(self.slot, frames)
        return self.slot

    def run(self, seconds, each_tick=None):
        """Logs the frame ``each_tick`` again and again. Returns the number of new marks."""
        before = len(self.marks)
        for _ in range(int(seconds / TICK_S)):
            self.now += TICK_S
            if each_tick is not None:
                self.log(each_tick)
            sent = {
                number: check.tick(self.results.get(number, EQUAL)) for number, check in self.checks.items()
            }
            for number, envelopes in sent.items():
                for envelope in envelopes:
                    if envelope.to in self.checks:
                        self[envelope.to].heard(number, envelope.message)
            while self._proposed:
                proposer, frames = self._proposed.pop(0)
                assert list(frames) == [DIGEST_POINT]
                self.marks.append((proposer, self.now))
                self.log(DIGEST_POINT)
        return len(self.marks) - before

    def change(self, **states):
        """Logs a command that leaves these states, such as ``n3=b"odd"``, and waits for the comparison."""
        for name, state in states.items():
            self.machines[int(name[1:])].state = state
        self.log(COMMAND)
        return self.run(FOUND_S)

    @property
    def findings(self):
        return {number: set(check.differing) for number, check in self.checks.items() if check.differing}

    @property
    def uncompared(self):
        return [self[number].uncompared for number in sorted(self.checks)]


@pytest.fixture
def group():
    """Has compared its equal states once, in slot 1."""
    group = Group()
    assert group.run(FOUND_S) == 1
    for machine in group.machines.values():
        machine.hashed_at.clear()
    return group


THIRD_IS_ODD = {1: {3}, 2: {3}, 3: {1, 2}}

# ---- marks ---------------------------------------------------------------------------------------------------


def test_a_start_and_a_change_each_cause_one_mark_and_an_idle_cluster_stays_idle():
    group = Group()
    assert group.uncompared == [2, 2, 2]
    assert (group.run(FOUND_S), group.change()) == (1, 1)
    assert (group.uncompared, group.findings) == ([0, 0, 0], {})
    hashes = [len(each.hashed_at) for each in group.machines.values()]
    assert group.run(100, KEEP_ALIVE) == 0
    assert [len(each.hashed_at) for each in group.machines.values()] == hashes


def test_under_load_the_lowest_follower_logs_a_mark_about_every_10_s(group):
    assert group.run(60, COMMAND) >= 5
    assert {proposer for proposer, _ in group.marks} == {2}
    assert all(10 <= later - earlier <= 12 for (_, earlier), (_, later) in pairwise(group.marks))
    group.route.leader = 2
    assert group.change()
    assert group.marks[-1][0] == 1


def test_only_the_follower_that_logs_the_mark_hashes_before_it(group):
    assert group.change() == 1
    assert [len(each.hashed_at) for each in group.machines.values()] == [1, 2, 1]


def test_a_digest_that_has_become_slow_blocks_one_follower_at_a_time(group):
    for machine in group.machines.values():
        machine.cost_s = 40
    assert group.run(100, COMMAND) == 0
    leader, first, second = (each.hashed_at for each in group.machines.values())
    assert (len(leader), len(first), len(second)) == (0, 1, 1)
    assert first < second
    assert "took" in group[2].excuse


def test_followers_whose_rests_end_together_do_not_try_again_together(group):
    for number in (2, 3):
        group.machines[number].cost_s = 0.3
        group.start(number)
    group.run(60, COMMAND)
    (_, first), (_, second) = (group.machines[number].hashed_at for number in (2, 3))
    assert first < second


def test_the_next_follower_logs_the_marks_if_the_lowest_sits_out(group):
    group.start(2, hash_ms_max=0)
    assert group.change(n3=b"odd") == 1
    assert (group.marks[-1][0], group.findings) == (3, {1: {3}, 3: {1}})


@pytest.mark.parametrize("absent", [1, 3])
def test_nothing_is_hashed_while_a_voter_is_silent(group, absent):
    blocked = group.checks.pop(absent)
    group.run(4)
    assert group.run(60, COMMAND) == 0
    assert not any(each.hashed_at for each in group.machines.values())
    assert group[2].uncompared >= 1
    group.checks[absent] = blocked
    assert group.run(FOUND_S) == 1


def test_an_absent_learner_delays_no_mark():
    group = Group(learners=[4])
    group.stop(4)
    assert group.run(FOUND_S) == 1
    assert group.uncompared == [1, 1, 1]


def test_a_learner_logs_the_marks_of_a_single_voter():
    group = Group(voters=[1], learners=[2])
    assert group.change(n2=b"odd") == 1
    assert group.findings == {1: {2}, 2: {1}}


def test_a_single_member_never_hashes():
    group = Group(voters=[1])
    assert group.run(60, COMMAND) == 0
    assert (group.machines[1].hashed_at, group.uncompared) == ([], [0])


def test_no_mark_is_logged_without_a_leader(group):
    group.nodes[2].route = None
    assert group.run(60, COMMAND) == 0


@pytest.mark.parametrize("restarted", [1, 2, 3])
def test_a_restarted_member_of_an_idle_cluster_gets_one_mark_and_finds_the_difference_again(group, restarted):
    group.change(n3=b"odd")
    group.start(restarted)
    assert not group[restarted].differing
    assert group.run(FOUND_S) == 1
    assert (group.findings, group.uncompared) == (THIRD_IS_ODD, [0, 0, 0])
    assert group.run(60) == 0


def test_a_replay_hashes_nothing_and_the_start_hashes_once(group):
    check = group.create(3)
    for slot in range(1, 20):
        group.now += 20
        check.applied(slot, [COMMAND, DIGEST_POINT])
        assert check.tick(EQUAL) == []
    assert not group.machines[3].hashed_at
    check.start(0)
    assert len(group.machines[3].hashed_at) == 1


def test_a_member_without_a_state_hashes_nothing_and_delays_the_mark(group):
    group.nodes[3].waits_for_state = True
    group[3].loaded(0)
    group.run(4)
    assert group.run(60, COMMAND) == 0
    assert not group.machines[3].hashed_at


# ---- the cost ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("costs_s", [(0.05, 0.05, 0.05), (0.24, 0.24, 0.24), (0.01, 0.01, 0.24)])
def test_each_member_takes_part_in_at_most_a_hundredth_of_its_time(group, costs_s):
    for machine, cost_s in zip(group.machines.values(), costs_s, strict=True):
        machine.cost_s = cost_s
    marks = group.run(600, COMMAND)
    assert marks >= 10, "one a minute"
    assert [len(each.hashed_at) for each in group.machines.values()] == [marks, 2 * marks, marks]
    for machine in group.machines.values():
        assert machine.work_s <= 0.01 * 600 + 2 * machine.cost_s  # the last rest is not over


def test_a_resting_member_skips_a_mark_and_gets_another(group):
    group.machines[3].cost_s, group.machines[3].state = 0.2, b"odd"
    group.start(3)
    group.log(DIGEST_POINT)
    assert group.run(19) == 0
    assert (len(group.machines[3].hashed_at), group.findings) == (1, {})
    assert group.run(FOUND_S) == 1
    assert group.findings == THIRD_IS_ODD


def test_a_slow_member_sits_out_and_backs_off_while_the_others_compare(group):
    slow = group.machines[3]
    slow.cost_s = 0.3
    assert group.run(400, COMMAND) > 30
    rests_s = [later - earlier for earlier, later in pairwise(slow.hashed_at)]
    assert all(
        0 <= rest_s - factor * 0.3 <= FOUND_S for rest_s, factor in zip(rests_s, (100, 1_000), strict=True)
    )
    assert "took" in group[3].excuse
    assert group.uncompared == [1, 1, 2]

    # The third rest is ten times as long again, and one quick hash ends the back-off.
    slow.cost_s = 0.01
    group.now = slow.hashed_at[-1] + 10_000 * 0.3 - 2 * FOUND_S
    group.change()
    assert len(slow.hashed_at) == 3
    group.run(2 * FOUND_S, COMMAND)
    assert (group[3].excuse, group.uncompared) == ("", [0, 0, 0])
    assert group.change(n3=b"odd")
    assert group.findings == THIRD_IS_ODD


def test_a_member_that_was_slow_at_its_start_does_not_hash_at_a_mark(group):
    group.machines[3].cost_s = 2
    group.start(3)
    assert group.run(60, COMMAND) >= 4
    assert len(group.machines[3].hashed_at) == 1


@pytest.mark.parametrize(("state", "word"), [(ValueError("no dump"), "no dump"), (b"", "nothing")])
def test_a_member_without_a_digest_sits_out_and_tries_again_later(group, state, word):
    assert group.change(n3=state)
    group.run(FOUND_S)
    assert word in group[3].excuse
    assert (group.findings, group.uncompared) == ({}, [1, 1, 2])
    assert group.run(60) == 0
    group.machines[3].state = b"same"
    assert group.run(60) == 1
    assert (group[3].excuse, group.uncompared) == ("", [0, 0, 0])


@pytest.mark.parametrize("state", [ValueError("no dump"), b""])
def test_no_mark_is_logged_if_no_member_has_a_digest(group, state):
    assert group.change(n1=state, n2=state, n3=state) == 0
    assert group[2].excuse


def test_a_requested_digest_raises_the_error(group):
    group.machines[1].state = ValueError("no dump")
    with pytest.raises(MachineFailed, match="digest"):
        group[1].digest()


def test_a_limit_of_0_turns_the_comparison_off(group):
    for number in (1, 2, 3):
        group.start(number, hash_ms_max=0)
    assert group.run(60, COMMAND) == 0
    assert not any(each.hashed_at for each in group.machines.values())
    assert "--compare-states-ms" in group[1].excuse
    assert group.uncompared == [2, 2, 2]


def test_a_large_state_is_hashed_only_after_a_requested_digest_was_quick(group):
    group.start(3, LARGE_BYTES)
    assert group.change(n3=b"odd")
    assert "64 MiB" in group[3].excuse
    assert (group.machines[3].hashed_at, group.findings) == ([], {})
    assert group[3].digest() == b"odd"
    assert not group[3].excuse
    group.change()
    assert group.findings == THIRD_IS_ODD


@pytest.mark.parametrize(("size", "hashes"), [(LARGE_BYTES - 1, 1), (LARGE_BYTES, 0)])
def test_a_loaded_snapshot_is_timed_unless_it_is_large(group, size, hashes):
    group[3].loaded(size)
    assert len(group.machines[3].hashed_at) == hashes


# ---- findings ------------------------------------------------------------------------------------------------


def test_a_finding_names_the_slots_since_the_last_agreement_and_lasts_until_the_digests_are_equal(group):
    group.change()
    agreed = group.slot
    group.change(n3=b"odd")
    suspects = range(agreed + 1, group.slot + 1)
    assert group.run(60) == 0
    group.run(200, COMMAND)
    assert group.findings == THIRD_IS_ODD
    assert {(each.suspect_slots, each.results_differ) for each in group.checks.values()} == {
        (suspects, False)
    }

    group.change(n3=b"same")
    assert group.findings == {}
    agreed = group.slot
    group.change(n1=b"odd")
    assert group[2].suspect_slots == range(agreed + 1, group.slot + 1)


def test_a_finding_outlasts_a_member_that_is_down_or_sits_out_but_not_its_removal(group):
    group.change(n3=b"odd")
    group.change(n3=b"")
    assert group.findings == THIRD_IS_ODD
    group.stop(3)
    group.run(60, COMMAND)
    assert group.findings == {1: {3}, 2: {3}}
    group.configure([1, 2])
    group.run(2)
    assert (group.findings, group.uncompared) == ({}, [0, 0])


def test_a_member_that_loads_an_equal_state_ends_the_finding(group):
    group.change(n3=b"odd")
    group.machines[3].state = b"same"
    group[3].loaded(0)
    assert group.run(FOUND_S) == 1
    assert group.findings == {}


def test_other_code_is_not_compared(group):
    group.start(3, code="new")
    assert not group.change(n3=b"odd")
    group.log(DIGEST_POINT)  # it was proposed before the upgrade
    group.run(FOUND_S)
    assert (group.findings, group.uncompared) == ({}, [2, 2, 2])
    for number in (1, 2):
        group.start(number, code="new")
    group.run(FOUND_S)
    assert group.findings == THIRD_IS_ODD


def test_a_member_that_lags_by_a_mark_does_not_differ(group):
    behind = group.checks.pop(3)
    for number in (1, 2):
        group.machines[number].state = b"later"
    group.log(COMMAND, DIGEST_POINT)
    group.checks[3] = behind
    group.run(2)
    assert group.findings == {}


def split_results(group):
    """Lets member 1 see results that differ without a majority, after 5 of 9 new slots. Returns the suspect slots."""
    slots = [group.log(COMMAND) for _ in range(9)]
    group.results[1] = Difference(StateVerdict.UNDECIDED, (2, 3), first=slots[-1], agreed=slots[4])
    group.run(2)
    return range(slots[5], slots[-1] + 1)


def test_different_results_start_a_finding_and_equal_ones_end_it(group):
    group.set_leader(is_known=False)
    split_results(group)
    group.run(200, COMMAND)
    assert (group.findings, group[1].results_differ) == ({1: {2, 3}}, True)

    group.results.clear()
    group.run(2)
    assert (group.findings, group[1].results_differ) == ({}, False)


def test_equal_digests_end_a_finding_although_the_chain_still_differs(group):
    split_results(group)
    group.run(2 * FOUND_S)
    assert (group.findings, group[1].results_differ) == ({}, False)


def test_results_add_to_a_finding_by_digests(group):
    group.change(n2=b"one", n3=b"another")
    assert not group[1].results_differ
    suspects = split_results(group)
    assert group[1].results_differ
    assert set(suspects) <= set(group[1].suspect_slots)


def test_a_member_of_the_majority_has_a_finding_that_names_the_slots(group):
    group.set_leader(is_known=False)
    slots = [group.log(COMMAND) for _ in range(3)]
    group.results[1] = Difference(StateVerdict.MAJORITY, (3,), first=slots[-1], agreed=group.slot - 3)
    group.run(2)
    assert (group.findings, list(group[1].suspect_slots)) == ({1: {3}}, slots)


def test_a_trial_of_new_code_does_not_vouch_for_the_old(group):
    group.start(2, code="with a quick digest")
    group.machines[1].hashed_at.clear()
    assert group.change() == 0
    assert (group.machines[1].hashed_at, group.uncompared) == ([], [2, 2, 2])


def test_a_follower_that_lags_logs_no_mark_until_it_has_caught_up(group):
    group.nodes[2].is_lagging = True
    assert group.change() == 0
    group.nodes[2].is_lagging = False
    assert group.run(FOUND_S) == 1


def test_requested_digests_do_not_prolong_the_rest_after_a_slow_one(group):
    group.machines[3].cost_s = 0.3
    for _ in range(4):
        group[3].digest()
    group.machines[3].cost_s = 0
    group.run(30 + FOUND_S, each_tick=COMMAND)
    assert group.uncompared == [0, 0, 0]


# ---- hashes in a child ---------------------------------------------------------------------------------------


class Children:
    """A member's StateHasher. Each child needs ``cpu_s``, and the values are the state in lower case."""

    has_children = True

    def __init__(self, group, number, cpu_s):
        self._group, self._machine, self.cpu_s = group, group.machines[number], cpu_s
        self.started_at, self.closed, self.error = [], 0, None

    def start_child(self, *, with_values):
        state, ends_at = self._machine.state, self._group.now + self.cpu_s
        hashes = ChildHashes(state, state.lower().ljust(16) if with_values else b"", self.cpu_s)
        self.started_at.append(self._group.now)

        def poll():
            if self.error:
                raise self.error
            return hashes if self._group.now >= ends_at else None

        return SimpleNamespace(poll=poll, close=self._close)

    def _close(self):
        self.closed += 1


def with_children(*cpu_s):
    """Returns a group whose members have loaded a large state, and the hasher of each."""
    group = Group()
    hashers = {number: Children(group, number, each) for number, each in enumerate(cpu_s, 1)}
    for number, hasher in hashers.items():
        group.start(number, LARGE_BYTES, hasher=hasher)
    return group, hashers


def test_children_compare_a_slow_state_with_a_bounded_share_of_the_time():
    group, hashers = with_children(5, 5, 5)
    assert group.run(600, COMMAND) >= 9
    for number, hasher in hashers.items():
        assert min(later - earlier for earlier, later in pairwise(hasher.started_at)) >= CHILD_REST * 5
        assert (group.machines[number].hashed_at, group[number].excuse, group[number].is_slow) == (
            [],
            "",
            True,
        )


def test_the_values_wait_for_a_slow_child_that_completes_a_majority():
    group, _ = with_children(1, 1, 20)
    group.machines[1].state = b"odd"
    verdicts = set()
    for _ in range(400):
        group.run(1)
        verdicts |= {(number, check.values.verdict) for number, check in group.checks.items()}
    assert {each for each in verdicts if each[1] is not StateVerdict.EQUAL} == {
        (1, StateVerdict.MINORITY),
        (2, StateVerdict.MAJORITY),
        (3, StateVerdict.MAJORITY),
    }


def test_children_compare_the_values_while_a_voter_is_down():
    group, _ = with_children(0, 0, 0)
    group.stop(3)
    group.run(FOUND_S)
    group.change(n2=b"odd")
    assert (group[2].values.verdict, group[2].values.others) == (StateVerdict.UNDECIDED, (1,))
    assert group.run(10 * FOUND_S) == 0, (
        "an idle cluster does not wait for the absent member with further marks"
    )


def test_equal_values_leave_a_finding_uncertain():
    group, _ = with_children(0, 0, 0)
    group.change(n3=b"SAME")
    assert group.run(10 * FOUND_S) <= 1
    assert (group.findings, {check.values for check in group.checks.values()}) == (THIRD_IS_ODD, {EQUAL})


def test_a_member_whose_child_fails_sits_out_and_tries_again_with_a_child():
    group, hashers = with_children(0, 0, 0)
    hashers[3].error = MachineFailed("no memory")
    group.change()
    assert ("no memory" in group[3].excuse, hashers[3].closed) == (True, 1)
    hashers[3].error = None
    group.run(3 * FOUND_S)
    assert (group[3].excuse, group.uncompared, group.machines[3].hashed_at) == ("", [0, 0, 0], [])


def test_a_loaded_snapshot_ends_the_child_that_hashes_the_earlier_state():
    group, hashers = with_children(20, 20, 20)
    group.change(n3=b"odd")
    group.machines[3].state = b"same"
    group[3].loaded(0)
    assert hashers[3].closed == 1
    group.run(2 * FOUND_S)
    assert not group.findings
