"""The first terms of a service carry the state with which every member begins."""

import secrets

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.upgrade import THIRD_FORMAT
from paxos_rsm.services.machine.upgrades import FIRST_STATE_BYTES_MAX
from paxos_rsm.testing import ServiceTester, simulate
from paxos_rsm.v1.servicer_pb2 import ServiceTerms
from tests.stage import simulated, until
from tests.support.rollouts import running
from tests.support.till import AT, Entry, Till, notice_of, noticed, stubs


class Signing(ServiceMachine, stubs.TillServicer):
    cents: int = 0
    key: str

    def __init__(self, key_bytes=16):
        self.key = secrets.token_hex(key_bytes)

    def Add(self, request, context):
        self.cents += request.cents
        return Entry(cents=self.cents)


def with_default(key):
    return type("Shop", (Signing,), {"__module__": __name__, "__init__": lambda _: None, "key": key})


def first_state_in(notice):
    return ServiceTerms.FromString(notice[-1].form).first_state


def test_all_members_begin_with_the_state_of_the_first_notice():
    members = [Signing() for _ in range(3)]
    key, notices = members[1].key, [notice_of(each) for each in members[1:]]
    for member in members:
        for notice in notices:
            member.time_out(notice, AT)
    assert {each.key for each in members} == {key}
    assert len({each.digest() for each in members}) == 1
    assert b"".join(members[0].snapshot()).count(key.encode()) == 1


def test_only_the_first_terms_of_format_4_carry_a_small_declared_state():
    machine = Signing()
    assert first_state_in(notice_of(machine)) == machine.dump()
    assert not first_state_in(
        machine.announcements({**machine.versions, TERMS_FORMAT_2: THIRD_FORMAT - 1}, None)
    )
    assert not first_state_in(notice_of(noticed(machine, lowest=0)))
    assert not first_state_in(notice_of(Signing(FIRST_STATE_BYTES_MAX // 2)))
    assert not first_state_in(notice_of(Till()))


def test_the_tester_accepts_a_drawn_key_unless_the_state_is_too_large():
    assert stubs.TillStub(ServiceTester(Signing).channel()).Add(Entry(cents=1)).cents == 1
    with pytest.raises(AssertionError, match=r"self\.key"):
        ServiceTester(lambda: Signing(FIRST_STATE_BYTES_MAX))


@pytest.mark.slow
def test_simulate_accepts_a_drawn_key():
    assert simulate(Signing, seeds=1, events=200, hash_seeds=[1]).counts["commands"] > 0


@pytest.mark.slow
def test_the_tester_still_compares_what_each_instance_has_made_of_a_dump():
    keys = iter("abcdefgh")

    def service():
        key = next(keys)
        migrations = {2: lambda state: state | {"key": key}}
        return type("Shop", (Signing,), {"code_version": 2, "migrations": migrations})()

    with pytest.raises(AssertionError, match="differ"):
        ServiceTester(service, dump=Signing().dump(), dump_version=1)


@simulated
async def test_a_default_may_change_after_a_crash():
    async with running(with_default("first"), size=1) as members:
        await members.kill(0)
        machine = (await members.start(0, with_default("second"))).machine
        await until(lambda: machine.cents == 5)
        assert machine.key == "first"


@simulated
async def test_a_default_that_only_the_class_has_must_not_change_after_a_crash():
    async with running(with_default("a" * FIRST_STATE_BYTES_MAX), size=1) as members:
        await members.kill(0)
        with pytest.raises(ConfigError, match="key changed"):
            await members.start(0, with_default("b" * FIRST_STATE_BYTES_MAX))
