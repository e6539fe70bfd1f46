"""A query cannot assign or resize an attribute of a declared state."""

import errno
import operator
from functools import cached_property

import pytest

from paxos_rsm.services.machine import rests
from paxos_rsm.services.machine.service_machine import local_state_of
from paxos_rsm.services.messages.calls import decode_result
from tests.support.vault import Vault, VaultLog, call_of

FAILED = "UNKNOWN"


class Writing(Vault):
    unsaved_attributes = ("hits",)
    hits = 0
    later: int

    def visit(self, context):
        return self.visits["ann"] + self.visits["eve"]

    def count_visit(self, context):
        self.visits["ann"] += 1

    def assign(self, context):
        self.count += 1

    def assign_first(self, context):
        self.later = 1

    def delete(self, context):
        del self.notes

    def remove(self, context):
        del self.boxes["ann"]

    def forget_visit(self, context):
        del self.visits["ann"]

    def visit_and_remove(self, context):
        self.visit(context)
        self.notes.pop()

    def remove_and_abort(self, context):
        self.notes.pop()
        self.refuse(context)

    def remove_and_wait(self, context):
        self.notes.pop()
        context.retry_on_change()

    def remove_and_fail_fatally(self, context):
        operator.iadd(self.notes, ["y"])
        raise OSError(errno.EIO, "the disk has failed")

    def add_unseen(self, context):
        operator.iadd(self.notes, ["y"])

    @cached_property
    def total(self):
        return len(self.boxes)

    def use_caches(self, context):
        self.hits += 1
        return self.total


class Keeping(Writing):
    undo_exceptions = False


def filled(cls):
    log = VaultLog(cls())
    log.do("count_visit")
    log.do("note")
    return log


@pytest.mark.parametrize("cls", [Writing, Keeping])
def test_a_query_may_read_a_missing_key_of_a_defaultdict(cls, caplog):
    log = filled(cls)
    assert [log.ask("visit"), log.machine.visits, caplog.text] == ["1", {"ann": 1}, ""]


def test_a_query_may_fill_caches():
    log = filled(Writing)
    assert [log.ask("use_caches"), log.machine.hits] == ["2", 1]


@pytest.mark.parametrize(
    ("text", "attribute"),
    [
        ("assign", "count"),
        ("assign_first", "later"),
        ("delete", "notes"),
        ("open eve", "boxes"),
        ("remove", "boxes"),
        ("forget_visit", "visits"),
        ("visit_and_remove", "notes"),
        ("remove_and_abort", "notes"),
        ("remove_and_wait", "notes"),
        ("add_unseen", "notes"),
        ("ruin", "notes"),
    ],
)
def test_any_other_change_fails_the_query_and_is_undone(text, attribute, caplog):
    log = filled(Writing)
    before = log.machine.digest()
    assert log.ask(text) == FAILED
    assert log.machine.digest() == before
    assert f"self.{attribute}" in caplog.text


def test_the_first_call_of_a_member_may_be_such_a_query():
    log = VaultLog(Writing())
    assert [log.ask("remove"), log.ask("balances")] == [FAILED, "100 0"]


def test_a_stream_is_checked_too():
    log = filled(Writing)
    assert decode_result(log.machine.query(call_of("Follow", "remove"))).code
    assert log.ask("balances") == "100 0"


def test_a_fatal_error_does_not_keep_the_change():
    log = filled(Writing)
    with pytest.raises(OSError):
        log.ask("remove_and_fail_fatally")
    assert log.machine.notes == ["x"]


@pytest.mark.parametrize("text", ["assign", "assign_first", "delete"])
def test_an_assignment_is_taken_back_even_without_the_undo(text):
    log = filled(Keeping)
    before = log.machine.digest()
    assert [log.ask(text), log.machine.digest()] == [FAILED, before]


@pytest.mark.parametrize("undo_s", [0.001, 0.04, 1])
def test_a_burst_of_writing_queries_blocks_the_member_only_briefly(undo_s):
    spent_s = []

    class Slow(Writing):
        def work(self, context):
            spent_s.append(undo_s)

    log = filled(Slow)
    log.do("work")
    log.undo_log.note_repeated = lambda: None  # so each undo repeats that step
    spent_s.clear()
    local_state_of(log.machine).clock = lambda: sum(spent_s)
    assert {log.ask("add_unseen") for _ in range(200)} == {FAILED}
    assert sum(spent_s) <= 0.06 + undo_s
    assert [log.ask("use_caches"), log.machine.hits, log.do("note")] == [FAILED, 0, "2"]
    spent_s.append(rests.REST_UNDOS * sum(spent_s))
    assert log.ask("use_caches") == "2"
