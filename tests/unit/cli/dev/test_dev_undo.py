"""``paxos-rsm dev`` undoes what a member undoes, and names the mistakes that a member survives."""

import sys

import pytest

from paxos_rsm.cli.dev import check_budget, muting
from paxos_rsm.cli.dev.journal import CallJournal
from paxos_rsm.cli.dev.machine import DevMachine
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from tests.support.vault import START_MS, Vault, call_of, text_of


class Printing(Vault):
    def shout(self, context):
        print("shouted")  # noqa: T201

    def visit(self, context):
        return self.visits["eve"]


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(check_budget, "SAVED_S_MAX", 1e6)  # a busy machine must not skip checks

    def start():
        dev = DevMachine(Printing(), CallJournal(tmp_path / "calls"))
        dev.replay()
        return dev

    return start


def do(dev, slot, *texts):
    return [text_of(dev.apply(call_of("Do", text), Position(slot, at))) for at, text in enumerate(texts)]


def ask(dev, text):
    return text_of(dev.query(call_of("Ask", text)))


def test_each_exception_is_undone_without_a_warning_also_in_one_slot_and_in_a_replay(start, capsys):
    assert do(start(), 1, "move ann eve", "move ann bob", "move ann eve") == ["UNKNOWN", "70", "UNKNOWN"]
    assert ask(start(), "balances") == "70 30"
    output = capsys.readouterr().out
    assert "KeyError" in output
    assert "warning" not in output


def test_an_undo_does_not_repeat_prints(start, capsys, monkeypatch):
    monkeypatch.setattr(sys, "stdout", sys.stdout)
    monkeypatch.setattr(sys, "stderr", sys.stderr)
    muting.allow_muting()
    do(start(), 1, "shout", "ruin")
    do(start(), 2, "shout")
    assert capsys.readouterr().out.count("shouted") == 2


def test_an_abort_after_a_change_is_undone_without_a_warning(start, capsys):
    dev = start()
    do(dev, 1, "refuse", "note")
    output = capsys.readouterr().out
    assert "PERMISSION_DENIED" in output
    assert "after a change" not in output


def test_a_query_that_writes_is_named_but_may_read_a_defaultdict(start, capsys):
    dev = start()
    assert ask(dev, "visit") == "0"
    assert "warning" not in capsys.readouterr().out
    assert [ask(dev, "open eve"), ask(dev, "balances")] == ["UNKNOWN", "100 0"]
    assert "self.boxes" in capsys.readouterr().out.partition("Ask has changed the state")[2]


def test_a_failed_deadline_shows_its_traceback(start, capsys):
    dev = start()
    dev.time_out([Timeout(CLOCK, START_MS)], Position(1, 0))
    do(dev, 2, "delay eve")
    dev.time_out([Timeout(CLOCK, START_MS + 100)], Position(3, 0))
    assert "KeyError" in capsys.readouterr().out
    assert ask(dev, "balances") == "100 0"
