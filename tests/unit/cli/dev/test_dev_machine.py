"""What ``paxos-rsm dev`` replays, prints and warns of. Each ``start`` stands for a reload."""

import json
import logging
import sys
import threading
import time
from bdb import BdbQuit
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import grpc
import pytest

from paxos_rsm.cli.dev import check_budget, checks, muting, state_prompt, terminal
from paxos_rsm.cli.dev.journal import CallJournal
from paxos_rsm.cli.dev.machine import DevMachine
from paxos_rsm.errors import ConfigError
from paxos_rsm.grpcio import ServiceMachine, new_uuid, no_side_effects
from paxos_rsm.machines.base import CLOCK, VERSION, Position, Timeout
from paxos_rsm.services.messages.calls import decode_result, encode_call
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package dev_test;
service Rooms {
  rpc Book(Room) returns (Room);
  rpc Look(Room) returns (Room);
  rpc Watch(Room) returns (stream Room);
}
message Room { int32 number = 1; string guest = 2; }
"""
GENERATED = compiled("dev_rooms", PROTO)
Room = sys.modules["dev_rooms_pb2"].Room


class Rooms(ServiceMachine, GENERATED.RoomsServicer):
    def __init__(self):
        self.guests = {}

    def Book(self, request, context):
        self.guests[str(request.number)] = request.guest
        return Room(guest=f"{new_uuid(context)} {self.time_ms}")

    @no_side_effects
    def Look(self, request, context):
        return Room(number=len(self.guests)) if self.guests else context.retry_on_change()

    @no_side_effects
    def Watch(self, request, context):
        yield from ()
        context.retry_on_change()

    def dump(self):
        return json.dumps(self.guests).encode()

    def load(self, state):
        self.guests = json.loads(state)


def edited(**attributes):
    return type("Rooms", (Rooms,), attributes)


def book(dev, slot, **fields):
    return dev.apply(
        encode_call("/dev_test.Rooms/Book", Room(**fields).SerializeToString()), Position(slot, 0)
    )


def ask(dev, method="Look"):
    return dev.query(encode_call(f"/dev_test.Rooms/{method}", b""))


@pytest.fixture
def printed(capsys):
    return lambda: capsys.readouterr().out


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(check_budget, "SAVED_S_MAX", 1e6)  # a busy machine must not skip checks

    def start(cls=Rooms):
        dev = DevMachine(cls(), CallJournal(tmp_path / "calls"))
        dev.replay()
        return dev

    return start


def test_times_and_ids_repeat_and_the_repeated_log_executes_nothing(start, printed):
    def run_log(dev):
        dev.time_out([Timeout(CLOCK, 1234), Timeout(VERSION, 1)], Position(1, 0))
        return book(dev, 1, number=1), book(dev, 2, number=2)

    results, _ = run_log(start()), printed()
    for _ in range(2):
        assert run_log(dev := start()) == results
        assert printed() == "earlier commands: 2 ran again, 0 answered differently\n"
        assert list(dev.machine.guests) == ["1", "2"]
    assert b" 1234" in results[0]


def test_a_call_that_now_fails_is_listed_and_undoing_the_edit_restores_its_data(start, printed):
    book(start(), 1, number=7)
    printed()
    assert start(edited(Book=lambda *_: 1 / 0)).machine.guests == {}
    _, call, was, now, *trace = printed().splitlines()
    assert (call, was[:15], now[:15]) == (
        "  dev_test.Rooms/Book {number: 7}",
        "    was {guest:",
        "    now UNKNOWN",
    )
    assert "ZeroDivisionError" in trace[-1]
    assert "".join(trace).count("File ") == 1
    assert start().machine.guests == {"7": ""}


def test_a_fatal_error_names_its_call_and_leaves_the_journal_alone(start, tmp_path):
    book(start(), 1, number=7)
    journal = (tmp_path / "calls").read_bytes()
    with pytest.raises(OSError, match=r"Book \{number: 7\}"):
        start(edited(Book=lambda *_: (tmp_path / "missing").read_text()))
    assert (tmp_path / "calls").read_bytes() == journal


def test_a_torn_line_is_dropped_and_other_damage_is_reported(start, tmp_path):
    book(start(), 1, number=1)
    with (tmp_path / "calls").open("a") as journal:
        journal.write("[2, 0, [")
    book(start(), 2, number=2)
    assert list(start().machine.guests) == ["1", "2"]
    (tmp_path / "calls").write_text("[1]\n")
    with pytest.raises(ConfigError, match="--fresh"):
        start()


def test_a_gate_applies_only_to_later_calls_and_the_version_may_fall_again(start):
    def gated(self, request, context):
        self.guests[str(request.number)] = self.cluster_version
        return request

    book(start(), 1, number=1)
    book(start(newer := edited(Book=gated, code_version=2, oldest_compatible_version=1)), 2, number=2)
    assert start(newer).machine.guests == {"1": 1, "2": 2}
    assert start(edited(Book=gated)).machine.guests == {"1": 1, "2": 1}


def test_a_deadline_has_a_line_and_runs_again(start, printed):
    cls = edited(
        next_deadline_ms=lambda self: 100 if self.guests else None,
        on_deadline=lambda self, at: self.guests.clear(),
    )
    book(dev := start(cls), 1, number=1)
    printed()
    dev.time_out([Timeout(CLOCK, 99)], Position(2, 0))
    (timer,) = dev.take_timers()
    dev.time_out([Timeout(timer.timer, 0)], Position(3, 0))
    assert printed() == ""
    dev.time_out([Timeout(CLOCK, 100)], Position(3, 1))
    line, change = printed().splitlines()
    assert (line.split()[1], change) == ("on_deadline", "    self.guests['1']: '' -> missing")
    assert start(cls).machine.guests == {}


def test_waiting_queries_and_a_command_that_is_tried_as_a_query_have_no_line(start, printed):
    dev = start()
    for method in ("Look", "Watch", "Book"):
        ask(dev, method)
    assert printed() == ""


def test_text_is_readable_and_terminal_codes_are_escaped(start, printed):
    def refuse(self, request, context):
        raise ValueError(request.guest)

    book(start(edited(Book=refuse)), 1, guest="é\x1b[41m\u202e\\303\\251")
    assert r'{guest: "é\033[41m\u202e\\303\\251"}' in (output := printed())
    assert r"ValueError: é\x1b[41m" in output
    assert terminal.readable(repr("é".encode() + b"\xff")) == r"b'é\xff'"
    assert len(terminal.readable("x" * 9999)) == terminal.TEXT_MAX


def integer_key(self, request, context):
    self.guests[request.number] = ""
    return request


def late_abort(self, request, context):
    self.guests[str(len(self.guests))] = ""
    context.abort(grpc.StatusCode.NOT_FOUND, "")


def failing_load(self, state):
    return state == b"{}" or 1 / 0


def clock(self, request, context):
    return Room(number=time.monotonic() > 0)


@pytest.mark.parametrize(
    ("mistake", "warning"),
    [
        ({"Book": integer_key}, "dump and load change self.guests,"),
        ({"Book": late_abort}, "has failed after a change"),
        ({"Book": clock}, f"test_dev_machine.py:{clock.__code__.co_firstlineno + 1}: "),
        ({"Look": no_side_effects(lambda *arguments: late_abort(*arguments))}, "Look has changed the state"),
        ({"load": failing_load}, "dump or load raises ZeroDivisionError"),
    ],
)
def test_a_mistake_is_reported_once_at_its_call(start, printed, mistake, warning):
    dev = start(edited(**mistake))
    assert printed() == ""
    for slot, count in ((1, 1), (2, 0)):
        book(dev, slot)
        ask(dev)
        output = printed()
        assert (output.count(warning), output.count("warning")) == (count, count), output


@dataclass
class Guest:
    name: object


@pytest.mark.parametrize(
    ("fields", "path"),
    [({}, None), ({"name": print}, "self.guests[4].name"), ({"typo": 1}, "self.guests[4].typo")],
)
def test_a_declared_state_warns_only_of_what_it_cannot_protect(start, printed, fields, path):
    class Declared(ServiceMachine, GENERATED.RoomsServicer):
        unsaved_attributes = ("lock",)
        guests: dict[int, Guest] = {}  # noqa: RUF012

        def Book(self, request, context):
            self.lock = threading.Lock()
            self.guests[4] = Guest("ann")
            vars(self.guests[4]).update(fields)
            return request

    book(start(Declared), 1)
    _, _, warning = printed().partition("warning")
    assert path in warning if path else not warning


def test_a_query_may_fill_a_cache_and_the_checks_do_not_count_as_reading_the_time(start, printed):
    @no_side_effects
    def cached(self, request, context):
        self.cache = 1
        return request

    ask(dev := start(edited(Look=cached)))
    assert "warning" not in printed()
    assert not dev.has_read_time()


@pytest.mark.parametrize(
    ("limit", "warning"),
    [
        ({"checks.VALUES_MAX": 2}, checks.TOO_LARGE),
        ({"check_budget.SHARE": 1e-12, "check_budget.SAVED_S_MAX": 0}, checks.TOO_BUSY),
    ],
)
def test_the_checks_give_up_and_say_so(start, printed, monkeypatch, limit, warning):
    dev = start()
    for name, value in limit.items():
        monkeypatch.setattr(f"paxos_rsm.cli.dev.{name}", value)
    for slot in range(1, 5):
        book(dev, slot, number=slot)
    assert (output := printed()).count("warning") == output.count(warning) == 1
    assert len(dev.machine.guests) == 4


def test_only_the_thread_of_a_replay_is_muted(printed, monkeypatch, caplog, request):
    request.addfinalizer(partial(logging.setLogRecordFactory, logging.getLogRecordFactory()))

    def speak(text):
        sys.stdout.write(text)
        logging.getLogger("mine").warning(text)

    with monkeypatch.context() as patch:
        patch.setattr(sys, "stdout", sys.stdout)
        patch.setattr(sys, "stderr", sys.stderr)
        muting.allow_muting()
        with muting.muted():
            speak("replayed")
            (other := threading.Thread(target=speak, args=["other"])).start()
            other.join()
    assert (printed(), caplog.messages) == ("other", ["other"])


def test_quitting_the_debugger_is_not_blamed_on_the_code(start, printed):
    def quit_after_a_change(self, request, context):
        self.guests["1"] = ""
        raise BdbQuit

    book(start(edited(Book=quit_after_a_change)), 1)
    assert printed().splitlines()[1:] == ["    self.guests['1']: missing -> ''"]


def test_the_caller_learns_the_exception(start):
    dev = start(edited(Book=lambda *_: {}[9], Look=no_side_effects(lambda *_: {}[8])))
    details = [decode_result(each).details for each in (book(dev, 1), ask(dev))]
    assert details == ["the method raised KeyError(9)", "the method raised KeyError(8)"]


def test_the_copies_of_a_paused_query_do_not_run_until_time_passes_or_the_state_changes(start, monkeypatch):
    runs, now = [], [100]
    monkeypatch.setattr("paxos_rsm.cli.dev.paused_queries.time", SimpleNamespace(monotonic=lambda: now[0]))

    def wait(seconds=10):
        now[0] += seconds

    dev = start(edited(Look=no_side_effects(lambda *_: wait(1) or runs.append(1) or Room(number=len(runs)))))
    for count, step in enumerate((wait, lambda: book(dev, 1), wait), 1):
        assert ask(dev) == ask(dev)
        assert len(runs) == count
        step()


@pytest.mark.parametrize(
    ("typed", "lines"),
    [
        ("", ["self.rooms = {'a7': Room(number=0, guest='Zoé'), 'b': [5]}", "self.total = 5"]),
        ("total\r", ["self.total = 5"]),
        ('self.rooms["a7"]', ["self.rooms[\"a7\"] = Room(number=0, guest='Zoé')"]),
        ("len(self.rooms)", ["len(self.rooms) = 2"]),
        ("self.rooms[1]", ["self.rooms[1] = KeyError: 1"]),
        ("number=0", ["self.rooms['a7'] = Room(number=0, guest='Zoé')"]),
        ("rooms[a7].number", ["self.rooms['a7'].number = 0"]),
        (" zoé", ["self.rooms['a7'] = Room(number=0, guest='Zoé')"]),
        ("5", ["self.rooms['b'] = [5]", "self.total = 5"]),
        ("Bob", [f"nothing in the state contains Bob. {state_prompt.HINT}"]),
    ],
)
def test_typed_text_selects_parts_of_the_state(printed, typed, lines):
    state_prompt.say_state(SimpleNamespace(rooms={"a7": Room(guest="Zoé"), "b": [5]}, total=5), typed)
    assert printed().splitlines() == lines


def test_the_file_of_the_state_follows_the_commands(start, tmp_path, monkeypatch):
    dev, path = start(), tmp_path / "state.txt"
    dev.checks.save_state(path)
    assert path.read_text("utf-8") == "self.guests = {}\n"
    book(dev, 1, number=4, guest="Zoé\n")
    dev.checks.save_state(path)
    assert path.read_text("utf-8") == "self.guests = {'4': 'Zoé\\n'}\n"
    monkeypatch.setattr(checks, "VALUES_MAX", 3)
    book(dev, 2, number=5)
    dev.checks.save_state(path)
    assert "more than" in path.read_text("utf-8")


def test_the_history_lists_each_command_with_its_answer_on_the_current_code(start, tmp_path):
    dev, history = start(edited(Book=lambda *_: Room(number=1))), tmp_path / "calls.txt"
    dev.time_out([Timeout(CLOCK, 1234)], Position(1, 0))
    book(dev, 1, guest="Zoé")
    assert history.read_text("utf-8") == 'dev_test.Rooms/Book {guest: "Zoé"} -> {number: 1}\n'
    start(edited(Book=lambda *_: Room(number=2)))
    assert history.read_text("utf-8") == 'dev_test.Rooms/Book {guest: "Zoé"} -> {number: 2}\n'


def test_the_first_exception_of_a_replay_has_its_traceback_after_other_differences(start, printed):
    dev = start()
    for slot, number in enumerate((1, 0, 0), 1):
        book(dev, slot, number=number)
    start(edited(Book=lambda _, request, __: Room(number=1 // request.number)))
    assert printed().count("Traceback") == 1


def test_a_query_does_not_show_the_exception_of_a_replayed_command(start, printed):
    failing = edited(Book=lambda *_: 1 / 0, Look=no_side_effects(lambda *_: Room()))
    book(start(failing), 1)
    dev = start(failing)
    printed()
    ask(dev)
    assert "ZeroDivisionError" not in printed()
