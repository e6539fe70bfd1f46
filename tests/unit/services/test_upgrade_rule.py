"""Which terms a member announces, and which ones count (protocol.md, "The pause"). The logged ones name no program."""

from itertools import product

import pytest

from paxos_rsm.grpcio import servicer_pb2
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.upgrade import MemberCode
from tests.support.till import AT, Till, logged_terms, notice_of

VERSIONS, FORMATS, LOWEST = (1, 2, 3, 4), (1, 2, 3), (0, 1, 2, 3, 4)
"""The lowest version is 0 while a member's version is unknown."""
NOTICES = set(product(VERSIONS, FORMATS, LOWEST))


def encoded(version, format_number, **changes):
    """Returns the terms of a version of Till."""
    terms = servicer_pb2.ServiceTerms.FromString(notice_of(Till())[-1].form)
    terms.ClearField("program")
    terms.MergeFrom(servicer_pb2.ServiceTerms(code_version=version, format=format_number, **changes))
    return terms.SerializeToString()


def member(code_version, logged=None, cluster_version=0, oldest=1):
    """Returns a machine whose log has terms with the version and the format in ``logged``."""
    attributes = {"code_version": code_version, "oldest_compatible_version": oldest}
    machine = type("Release", (Till,), attributes)()
    if logged:
        machine.time_out([NewForm(VERSION, cluster_version, encoded(*logged))], AT)
    return machine


def notices_that_count(logged, cluster_version, serial=0):
    """Offers each notice to a separate machine. Returns the version, format and lowest version of the adopted ones."""
    adopted = set()
    for version, format_number, lowest in NOTICES:
        machine = member(max(VERSIONS), logged, cluster_version)
        before = logged_terms(machine)
        offered = encoded(version, format_number, serial=serial, idempotency_ms=7)  # unlike any logged terms
        machine.time_out([NewForm(VERSION, lowest, offered)], AT)
        assert logged_terms(machine) in (before, offered)
        if logged_terms(machine) == offered:
            adopted.add((version, format_number, lowest))
    return adopted


def higher_versions(*formats):
    """Returns the notices of versions 3 and 4 that were made when all members had that version."""
    return {(version, format_number, version) for version, format_number in product((3, 4), formats)}


@pytest.mark.slow
def test_the_first_terms_always_count():
    assert notices_that_count(None, cluster_version=0) == NOTICES


@pytest.mark.slow
@pytest.mark.parametrize("cluster_version", [1, 2])
def test_later_terms_need_a_higher_version_that_is_the_lowest_of_all_members(cluster_version):
    assert notices_that_count((2, 1), cluster_version) == higher_versions(1, 2, 3)


@pytest.mark.slow
@pytest.mark.parametrize("cluster_version", [0, 1, 2])
def test_terms_with_a_lower_format_never_count(cluster_version):
    assert notices_that_count((2, 2), cluster_version) == higher_versions(2, 3)
    assert notices_that_count((2, 3), cluster_version) == higher_versions(3)


@pytest.mark.slow
def test_format_2_of_the_same_version_counts_while_the_cluster_has_no_version():
    same_version = {(2, 2, lowest) for lowest in LOWEST}
    assert notices_that_count((2, 1), cluster_version=0) == higher_versions(1, 2, 3) | same_version


@pytest.mark.slow
@pytest.mark.parametrize("cluster_version", [0, 2])
@pytest.mark.parametrize(("serial", "counts"), [(0, False), (1, True), (2, False)])
def test_format_3_of_the_same_version_counts_with_the_next_serial(cluster_version, serial, counts):
    same_version = {(2, 3, lowest) for lowest in LOWEST if counts}
    assert notices_that_count((2, 2), cluster_version, serial) == higher_versions(2, 3) | same_version


def announced(machine, lowest):
    """Returns the version of the announced terms, or None if the machine only repeats the cluster's version."""
    peer = MemberCode(machine.code_version, 1, b"another program")
    (timeout,) = machine.announcements({VERSION: lowest, TERMS_FORMAT_2: 1}, lambda: {2: peer})
    if not isinstance(timeout, NewForm):
        assert timeout == Timeout(VERSION, machine.cluster_version)
        return None
    terms = servicer_pb2.ServiceTerms.FromString(timeout.form)
    assert timeout == Timeout(VERSION, lowest)
    if logged_terms(machine):
        assert timeout.form == encoded(terms.code_version, 2)
    else:
        assert terms.format == 4
    return terms.code_version


def announcing(machine):
    """Returns the lowest versions at which a machine announces its own terms."""
    return tuple(lowest for lowest in LOWEST if announced(machine, lowest) == machine.code_version)


def test_a_member_announces_its_terms_until_the_log_has_some():
    assert announcing(member(2)) == LOWEST
    assert announcing(member(2, logged=(2, 2), cluster_version=2)) == ()


@pytest.mark.parametrize("cluster_version", [0, 1])
def test_a_newer_member_announces_its_terms_when_all_members_have_its_version(cluster_version):
    assert announcing(member(3, (1, 2), cluster_version)) == (3,)


def test_a_member_announces_its_terms_if_the_version_was_logged_without_them():
    assert announcing(member(3, logged=(1, 2), cluster_version=3)) == (3,)


@pytest.mark.parametrize("cluster_version", [0, 1])
def test_a_member_repeats_the_logged_terms_when_all_members_reach_their_version(cluster_version):
    assert announcing(member(2, (2, 2), cluster_version)) == (2,)


def test_a_newer_member_repeats_the_logged_terms_only_to_raise_the_version_of_the_cluster():
    assert [announced(member(3, (1, 2), cluster_version=0), lowest) for lowest in (0, 1, 2)] == [
        None,
        1,
        None,
    ]
    assert [announced(member(3, (1, 2), cluster_version=1), lowest) for lowest in (0, 1, 2)] == [None] * 3


def test_a_member_that_is_behind_the_cluster_announces_no_terms():
    machine = member(2, logged=(3, 2), cluster_version=3)
    assert not any(announced(machine, lowest) for lowest in LOWEST)


def test_a_member_announces_format_2_only_while_the_cluster_has_no_version():
    assert announcing(member(2, logged=(2, 1), cluster_version=0)) == (2,)
    assert announcing(member(2, logged=(2, 1), cluster_version=2)) == ()


@pytest.mark.parametrize("logged_format", [1, 2])
def test_a_member_announces_the_newest_format_once_all_members_know_it_and_have_its_version(logged_format):
    machine = member(2, (2, logged_format), cluster_version=2)
    offers = {lowest: notice_of(machine, lowest)[-1] for lowest in (0, 1, 2)}
    assert [lowest for lowest, offer in offers.items() if isinstance(offer, NewForm)] == [2]
    terms = servicer_pb2.ServiceTerms.FromString(offers[2].form)
    assert (terms.code_version, terms.format, terms.serial, bool(terms.program)) == (2, 4, 1, True)
