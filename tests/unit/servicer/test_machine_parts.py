"""The parts of a ServiceMachine: its phases, and their references."""

import gc
import weakref

import pytest

from paxos_rsm._proto.servicer_pb2 import ServiceTerms
from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import VERSION, NewForm
from paxos_rsm.servicer.machine.terms import decode_terms
from paxos_rsm.servicer.machine.upgrades import AwaitingVersion, Serving, Starting, phase_after_notice
from tests.support.till import Till, add, noticed, restored


def terms(version, format_number=2):
    return decode_terms(ServiceTerms(code_version=version, format=format_number).SerializeToString())


def after(phase, offered, lowest, cluster_version=1, oldest=1):
    notice = NewForm(VERSION, lowest, offered.encoded)
    return phase_after_notice(
        phase, notice, cluster_version=cluster_version, oldest_compatible_version=oldest
    )


@pytest.mark.parametrize(
    ("phase", "offered", "lowest", "cluster_version"),
    [
        (Starting(), terms(3), 0, 0),
        (Serving(terms(1)), terms(2), 2, 1),
        (Serving(terms(1, format_number=1)), terms(1), 0, 0),
        (AwaitingVersion(terms(1), b"old"), terms(2), 2, 1),
    ],
)
def test_terms_that_count_are_served(phase, offered, lowest, cluster_version):
    assert after(phase, offered, lowest, cluster_version) == Serving(offered)


@pytest.mark.parametrize(
    ("phase", "offered", "lowest"),
    [
        (Serving(terms(2)), terms(2), 2),
        (Serving(terms(2)), terms(1), 1),
        (Serving(terms(1)), terms(2), 1),
        (Serving(terms(1)), terms(2, format_number=1), 2),
        (Serving(terms(1, format_number=1)), terms(1), 1),
        (AwaitingVersion(terms(1), b"old"), terms(2), 1),
    ],
)
def test_other_notices_keep_the_phase(phase, offered, lowest):
    assert after(phase, offered, lowest) is phase


@pytest.mark.parametrize("phase", [Starting(), AwaitingVersion(terms(1), b"old")])
def test_new_terms_that_are_too_old_stop_the_member(phase):
    with pytest.raises(MachineFailed, match="oldest_compatible_version"):
        after(phase, terms(2), lowest=2, oldest=3)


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
