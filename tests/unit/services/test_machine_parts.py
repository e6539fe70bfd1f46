"""The parts of a ServiceMachine: its phases, and their references."""

import gc
import weakref

import pytest

from paxos_rsm.machines.upgrade import MemberCode, Offer, ServicePhase, Standing, TermsName, standing_after
from tests.support.till import Till, add, noticed, restored


def terms(version, format_number=2):
    return TermsName(version, format=format_number)


def serving(terms):
    return Standing(ServicePhase.SERVING, terms)


AWAITING = Standing(ServicePhase.AWAITING_PAUSE, terms(1))


def after(standing, offered, lowest, cluster_version=1, oldest=1):
    return standing_after(standing, Offer(offered, lowest), MemberCode(3, oldest), cluster_version)


@pytest.mark.parametrize(
    ("standing", "offered", "lowest", "cluster_version"),
    [
        (Standing(), terms(3), 0, 0),
        (serving(terms(1)), terms(2), 2, 1),
        (serving(terms(1, format_number=1)), terms(1), 0, 0),
        (AWAITING, terms(2), 2, 1),
    ],
)
def test_terms_that_count_are_served(standing, offered, lowest, cluster_version):
    assert after(standing, offered, lowest, cluster_version) == serving(offered)


@pytest.mark.parametrize(
    ("standing", "offered", "lowest"),
    [
        (serving(terms(2)), terms(2), 2),
        (serving(terms(2)), terms(1), 1),
        (serving(terms(1)), terms(2), 1),
        (serving(terms(1)), terms(2, format_number=1), 2),
        (serving(terms(1, format_number=1)), terms(1), 1),
        (AWAITING, terms(2), 1),
    ],
)
def test_other_notices_keep_the_phase(standing, offered, lowest):
    assert after(standing, offered, lowest) == standing


@pytest.mark.parametrize("standing", [Standing(), AWAITING])
def test_new_terms_that_are_too_old_block_the_member(standing):
    assert after(standing, terms(2), lowest=2, oldest=3).phase is ServicePhase.BLOCKED


def test_a_dropped_machine_is_freed_without_the_garbage_collector():
    gc.disable()
    try:
        source = noticed(Till())
        add(source, key="k")
        copy = restored(Till(), source)
        references = [weakref.ref(source), weakref.ref(copy)]
        del source, copy
        assert [each() for each in references] == [None, None]
    finally:
        gc.enable()
