"""The warning of a member whose changed code does not dump all that it has loaded."""

import logging

import pytest

from paxos_rsm.server.monitoring.problems.comparison import differences
from paxos_rsm.services.machine import loss_check
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.v1 import admin_pb2 as pb
from tests.support import shelves
from tests.support.shelves import DeclaredShelf, Shelf, filled


class Emptying(Shelf):
    code_version = oldest_compatible_version = 2

    def load(self, state):
        self.items = {}


class GatedRename(shelves.CarefulRename):
    """Members with the earlier code may have to load its dumps."""

    oldest_compatible_version = 1


class Adding(Shelf):
    def load(self, state):
        super().load(state)
        self.items = {"new": 1, **dict(reversed(self.items.items()))}


class FailingDump(shelves.CarelessRename):
    def dump(self):
        raise RuntimeError


class BinaryDump(Shelf):
    def dump(self):
        return b"\x80"


class FromDeclared(Emptying):
    pass


class EmptiedDeclared(DeclaredShelf):
    code_version = oldest_compatible_version = 2
    migrations = {2: lambda state: {"items": {}}}  # noqa: RUF012


def has_warned(cls, old=Shelf):
    machine = cls()
    check = local_state_of(machine).loss_check
    with check.enabled():
        machine.restore(filled(old, token_5ecret=4711, bolt=8).snapshot())
    return check.has_warned


@pytest.mark.parametrize("cls", [shelves.CarelessRename, GatedRename, Emptying])
def test_the_warning_has_a_count_and_a_command_but_no_key_or_value(cls, caplog):
    assert has_warned(cls)
    (warning,) = [each for each in caplog.messages if "loaded" in each]
    assert "places: 2" in warning
    assert "--diff" in warning
    assert "5ecret" not in caplog.text
    assert "4711" not in caplog.text


@pytest.mark.parametrize("cls", [Shelf, Adding, shelves.CarefulRename, FailingDump, BinaryDump])
def test_other_changes_cause_no_warning(cls):
    assert not has_warned(cls)


@pytest.mark.parametrize("cls", [FromDeclared, EmptiedDeclared])
def test_a_declared_dump_is_not_checked(cls):
    assert not has_warned(cls, old=DeclaredShelf)


def test_a_large_dump_is_not_checked(monkeypatch, caplog):
    monkeypatch.setattr(loss_check, "DUMP_BYTES_MAX", 10)
    with caplog.at_level(logging.INFO, loss_check.log.name):
        assert not has_warned(Emptying)
    assert "too large" in caplog.text


def test_later_snapshots_are_not_checked():
    machine = shelves.CarelessRename()
    check = local_state_of(machine).loss_check
    with check.enabled():
        pass
    machine.restore(filled(nut=1).snapshot())
    assert not check.has_warned


@pytest.mark.parametrize(("other_version", "count"), [(1, 1), (2, 0)])
def test_doctor_repeats_it_only_while_the_versions_differ(other_version, count):
    statuses = [
        pb.StatusResponse(name="n1", code_version=2, load_has_lost=True),
        pb.StatusResponse(name="n2", code_version=other_version),
    ]
    problems = differences([pb.ServerOverview(status=each) for each in statuses])
    assert len([each for each in problems if "n1 does not dump" in each.text]) == count
