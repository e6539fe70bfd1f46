"""Requests to change the members, with a fake node that only records them."""

from dataclasses import replace
from typing import cast

import pytest

from paxos_rsm.errors import MembershipRefused
from paxos_rsm.paxos.configuration_changes import PromoteMember, Reason, RemoveMember, UpdateMember
from paxos_rsm.paxos.core import Ticks
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import ChangeAnswer
from paxos_rsm.slot_log.replica.members.member_requests import MemberRequests
from tests.unit.paxos.harness import members

RETRY_TICKS = 5
REMOVE = RemoveMember(102)


class FakeNode:
    def __init__(self):
        self.asked = []
        self.configuration = members(3)
        self.ticks = Ticks()

    def request_change(self, request_id, change):
        self.asked.append((request_id, change))


class Stage:
    """Member requests on a fake node. ``done`` collects the results of finished requests."""

    def __init__(self):
        self.node = FakeNode()
        self.requests = MemberRequests(cast(Node, self.node), RETRY_TICKS)
        self.done = []

    def ask(self, request_id, change=REMOVE):
        self.requests.ask(request_id, change, self.done.append)

    def tick(self):
        self.node.ticks.now += 1
        self.requests.tick()

    def decide(self, *changes):
        """Decides a configuration that contains these request ids, and returns it."""
        self.node.configuration = replace(members(3), changes=changes)
        self.requests.decided()
        return self.node.configuration


@pytest.fixture
def stage():
    return Stage()


def test_a_request_is_repeated_until_it_is_decided(stage):
    stage.ask(7)
    for _ in range(2 * RETRY_TICKS):
        stage.tick()
    assert stage.node.asked == [(7, REMOVE)] * 3
    assert stage.done == []
    decided = stage.decide(5, 7)
    assert stage.done == [decided]
    for _ in range(2 * RETRY_TICKS):
        stage.tick()
    assert len(stage.node.asked) == 3


def test_a_refusal_ends_a_request_but_a_missing_leader_does_not(stage):
    stage.ask(7)
    stage.requests.answered([ChangeAnswer(7, "no leader", Reason.UNAVAILABLE)])
    assert stage.done == []

    stage.requests.answered([ChangeAnswer(7, "not there", Reason.MEMBER_NOT_FOUND), ChangeAnswer(8, "x", 2)])
    (refused,) = stage.done
    assert isinstance(refused, MembershipRefused)
    assert (str(refused), refused.reason) == ("not there", Reason.MEMBER_NOT_FOUND)

    stage.decide(7)
    assert len(stage.done) == 1


def test_a_request_that_the_leader_reports_as_done_waits_for_the_local_configuration(stage):
    stage.ask(7)
    stage.requests.answered([ChangeAnswer(7, "", Reason.DONE)])
    for _ in range(3 * RETRY_TICKS):
        stage.tick()
    assert len(stage.node.asked) == 1
    assert stage.done == []
    stage.decide(7)
    assert len(stage.done) == 1


def test_a_request_that_is_already_decided_locally_ends_with_the_leaders_answer(stage):
    stage.decide(7)
    stage.ask(7)
    stage.requests.answered([ChangeAnswer(7, "", Reason.DONE)])
    stage.requests.decided()
    assert len(stage.done) == 1


def test_a_request_without_effect_ends_once_the_local_configuration_matches_it(stage):
    """No configuration ever contains its request id, because nothing had to be decided."""
    stage.ask(7, UpdateMember(102, peer_url="http://elsewhere:2380"))
    stage.ask(8, UpdateMember(109, peer_url="http://n9:2380"))
    stage.requests.answered([ChangeAnswer(7, "", Reason.DONE), ChangeAnswer(8, "", Reason.DONE)])
    stage.requests.decided()
    assert stage.done == []

    known = members(3)
    there = tuple(
        replace(m, peer_url="http://elsewhere:2380") if m.member_id == 102 else m for m in known.members
    )
    stage.node.configuration = replace(known, members=there)
    stage.requests.decided()
    assert stage.done == [stage.node.configuration]


def test_several_wait_at_once_and_one_may_be_forgotten(stage):
    stage.ask(7)
    stage.ask(8, PromoteMember(103))
    stage.ask(9)
    stage.requests.forget(8)
    stage.requests.forget(8)
    decided = stage.decide(7, 8, 9)
    assert stage.done == [decided, decided]
