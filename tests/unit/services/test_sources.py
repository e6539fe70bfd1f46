"""The logged clocks and random values of a service's steps."""

import copy
import datetime
import logging
import os
import pickle
import random
import subprocess
import sys
import threading
import time
import uuid
from dataclasses import dataclass, field
from hashlib import shake_256
from types import ModuleType

import pytest
from google.protobuf.timestamp_pb2 import Timestamp
from prometheus_client import Gauge, Histogram

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.machines.seeds import seed_in, seed_timeouts
from paxos_rsm.machines.upgrade import FORMAT, THIRD_FORMAT
from paxos_rsm.services.machine import sources, timed_uuids
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.services.machine.snapshots import snapshot_of_dump, split_snapshot
from paxos_rsm.services.machine.sources import STANDSTILL_S, LoggedSources, redirect_sources, run_step
from paxos_rsm.util.running import RUNNING
from tests.project.sources import ROOT
from tests.support.lottery import SEED, TIME_MS, Lottery, asked, drawn, of_format_2, seeded, set_time
from tests.support.till import restored

TIME_US = 1000 * TIME_MS


@pytest.fixture(autouse=True)
def redirected():
    redirect_sources()


def in_step(function, time_us=TIME_US, terms_format=FORMAT):
    RUNNING.format = terms_format
    try:
        return run_step((time_us // 1000, SEED, time_us), function)
    finally:
        RUNNING.format = 0


# ---- the permanent format: old logs must replay to the same state ------------------------------------------------


@pytest.mark.parametrize(
    ("expression", "value"),
    [
        ("time.time_ns()", "1700000000123000000"),
        ("time.time()", "1700000000.123"),
        ("datetime.datetime.now(datetime.UTC)", "2023-11-14 22:13:20.123000+00:00"),
        ("time.gmtime()[:6]", "(2023, 11, 14, 22, 13, 20)"),
        ("os.urandom(4).hex(), os.urandom(4).hex()", "('10a728db', '27d40905')"),
        ("uuid.uuid4()", "10a728db-b8f0-4201-872d-fc48cb4a838a"),
        ("secrets.token_hex(8)", "10a728dbb8f0d201"),
        ("secrets.randbelow(10**9)", "69847606"),
        ("random.random(), random.getrandbits(32)", "(0.040607982454194946, 3286880268)"),
        (
            "random.randrange(10**9), choice('abcdefgh'), random.sample(range(99), 3)",
            "(43602495, 'c', [97, 74, 0])",
        ),
        ("random.Random().random(), random.Random().random()", "(0.6399341900305797, 0.7965074574574132)"),
        ("uuid.uuid1() and uuid.uuid1()", "04c284b0-833b-11ee-8001-bd04724966c1"),
        ("logged.uuid4()", "1f9efa54-263b-4dee-b6cc-2bfd658b3962"),
    ],
)
def test_the_values_of_a_command_never_change(expression, value):
    assert drawn(seeded(Lottery()), expression) == value


def test_the_values_of_a_deadline_never_change():
    machine = seeded(Lottery())
    drawn(machine, cents=5)
    set_time(machine, TIME_MS + 5)
    assert machine.notes[-1] == (
        "(1700000000128000000, datetime.datetime(2023, 11, 14, 22, 13, 20, 128000, tzinfo=datetime.timezone.utc), "
        "UUID('e5ed36d0-2f50-44e5-adf2-955b0649d4c4'), 0.8311696957779007, UUID"
        "('f195124f-3b06-4037-9743-9952bec0c211'))"
    )


def test_the_manual_has_the_derivation():
    def draw(number, size):
        return shake_256(SEED + b" %d %d" % (TIME_US, number)).digest(size)

    assert in_step(lambda: (os.urandom(3), os.urandom(40))) == (draw(1, 3), draw(2, 40))
    assert in_step(random.random) == random.Random(int.from_bytes(draw(0, 32))).random()


def test_the_seed_in_a_notice():
    timeouts = seed_timeouts(SEED)
    assert timeouts == [(-(10**18) - 2, 0x0001020304050607), (-(10**18) - 2, 0x08090A0B0C0D0E0F)]
    assert seed_in([Timeout(CLOCK, 5), *timeouts]) == SEED
    assert seed_in([Timeout(CLOCK, 5)]) is seed_in([]) is None


# ---- steps -------------------------------------------------------------------------------------------------------


def test_each_step_gets_its_own_microsecond():
    machine = seeded(Lottery())
    times = [drawn(machine, "time.time_ns()", key=key) for key in ("a", "a", "")]
    set_time(machine, TIME_MS)  # no step
    times.append(drawn(machine, "time.time_ns()"))
    set_time(machine, TIME_MS + 1)
    times.append(drawn(machine, "time.time_ns()"))
    assert [int(each) // 1000 - TIME_US for each in times] == [0, 0, 1, 2, 1000]


def test_more_than_a_thousand_steps_in_a_millisecond_borrow_from_the_next():
    logged = LoggedSources()
    times = [logged.next_step(5 + number // 1500)[2] for number in range(3000)]
    assert times == list(range(5000, 8000))


def test_no_value_repeats_between_steps_or_seeds():
    machines = seeded(Lottery()), seeded(Lottery(), seed=bytes(16))
    expressions = "uuid.uuid4()", "random.random()", "random.Random().random()", "logged.uuid4()"
    values = [drawn(each, text, slot=slot) for each in machines for text in expressions for slot in (2, 3)]
    assert len(set(values)) == len(values)


def test_a_snapshot_has_the_seed_and_the_last_microsecond():
    first = seeded(Lottery())
    drawn(first)
    second = restored(seeded(Lottery(), seed=bytes(16)), first)
    assert drawn(second) == drawn(first)
    assert second.digest() == first.digest()


def test_what_one_member_reads_or_draws_changes_nothing_for_a_later_step():
    first, second = seeded(Lottery()), seeded(Lottery())
    drawn(first, "0")
    drawn(second, "time.time(), os.urandom(1), random.gauss(), random.seed(1), random.random()")
    asked(second)
    assert drawn(first, "random.gauss(), uuid.uuid4()") == drawn(second, "random.gauss(), uuid.uuid4()")


def test_earlier_formats_keep_real_values_and_ignore_seeds():
    machine = of_format_2(Lottery())
    assert float(drawn(machine, "time.time()")) > TIME_MS / 1000 + 60
    head, _ = split_snapshot(machine.snapshot())
    assert (head.seed, head.last_us) == (b"", 0)


def test_a_notice_during_a_pause_brings_no_seed():
    machine = seeded(Lottery())
    machine.time_out([parts_of(machine).upgrades.pausing_timeout()], Position(2, 0))
    digest = machine.digest()
    machine.time_out([Timeout(CLOCK, TIME_MS + 1), *seed_timeouts(bytes(16))], Position(3, 0))
    assert machine.digest() == digest


# ---- clocks ------------------------------------------------------------------------------------------------------


@dataclass
class Stamp:
    at: datetime.datetime = field(default_factory=datetime.datetime.now)
    seconds: float = field(default_factory=time.time)
    id: uuid.UUID = field(default_factory=uuid.uuid4)


def test_every_wall_clock_shows_the_logged_time():
    def read():
        message = Timestamp()
        message.GetCurrentTime()
        stamp = Stamp()
        texts = time.strftime("%c"), time.ctime(), time.asctime(), datetime.date.today()
        return stamp.at, stamp.seconds, message.ToMicroseconds(), *texts

    seconds = TIME_MS / 1000
    local = datetime.datetime.fromtimestamp(seconds)
    text = time.ctime(seconds)
    assert in_step(read) == (local, seconds, TIME_US, local.strftime("%c"), text, text, local.date())


def test_the_clock_of_format_3_moves_after_a_real_standstill(monkeypatch):
    readings = iter([100, 100 + STANDSTILL_S, 102 + STANDSTILL_S])
    monkeypatch.setattr(time, "perf_counter", lambda: next(readings))
    times = in_step(lambda: [time.time_ns() for _ in range(3)], terms_format=THIRD_FORMAT)
    monkeypatch.undo()
    assert [each - 1000 * TIME_US for each in times] == [0, 0, 2 * 10**9]


def test_real_time_never_moves_the_clock(monkeypatch):
    readings = iter([0, 3600])
    monkeypatch.setattr(time, "perf_counter", lambda: next(readings))
    times = in_step(lambda: [time.time_ns(), time.time_ns()])
    monkeypatch.undo()
    assert times == [1000 * TIME_US] * 2


def test_sleeps_and_readings_beyond_the_standstill_move_the_clock(monkeypatch):
    monkeypatch.setattr(sources.StepValues.__init__, "__defaults__", (2**-10,))

    def read():
        first = time.time_ns()
        time.sleep(2**-9)
        return first, time.time_ns(), time.time_ns()

    assert [round(each - 1000 * TIME_US, -2) for each in in_step(read)] == [0, 986_600, 996_600]


def test_a_million_readings_fill_the_standstill():
    assert 10**6 * sources.READING_NS == 10**9 * STANDSTILL_S


# ---- time-ordered UUIDs ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", [each for each in sources.TIMED_UUIDS if hasattr(uuid, each)])
def test_a_timed_uuid_depends_on_its_step_alone_and_shifts_no_draw(name):
    def draw():
        return getattr(uuid, name)(), getattr(uuid, name)(), os.urandom(8)

    first, second, drawn_after = in_step(draw)
    in_step(draw, TIME_US + 10**6)
    assert in_step(draw) == (first, second, in_step(lambda: os.urandom(8)))
    assert (first < second, first.version, len(drawn_after)) == (True, int(name[-1]), 8)
    assert in_step(draw, terms_format=THIRD_FORMAT)[0] != first


def test_the_timed_uuids_have_the_layout_of_rfc_9562():
    time_us, node = 1_645_557_742_000_000, 0x9F6BDECED846  # of the examples in its appendix A
    assert str(timed_uuids.uuid1(time_us, 0, 0, node, 0x33C8)) == "c232ab00-9414-11ec-b3c8-9f6bdeced846"
    assert str(timed_uuids.uuid6(time_us, 0, 0, node, 0x33C8)) == "1ec9414c-232a-6b00-b3c8-9f6bdeced846"
    assert str(timed_uuids.uuid7(time_us + 999, 1, 2**64 - 1)) == "017f22e2-79b0-73e7-8000-01ffffffffff"


@pytest.mark.parametrize("make", [timed_uuids.uuid6, timed_uuids.uuid7])
def test_timed_uuids_ascend_within_a_step_and_between_steps(make):
    made = [make(TIME_US + us, earlier, -earlier) for us in range(2) for earlier in (0, 1, 2**14 - 1, 2**14)]
    assert made == sorted(set(made))


def test_uuids_with_a_given_node_and_sequence_differ():
    first, second = in_step(lambda: [uuid.uuid1(node=5, clock_seq=7) for _ in range(2)])
    assert (first.node, first.clock_seq, second.clock_seq) == (5, 7, 8)


# ---- random values -----------------------------------------------------------------------------------------------

CAPTURED_SHUFFLE = random.Random.shuffle.__get__(random.random.__self__)


@pytest.mark.parametrize(
    ("terms_format", "shuffle"), [(THIRD_FORMAT, CAPTURED_SHUFFLE), (FORMAT, random.shuffle)]
)
def test_a_step_that_seeds_gets_the_usual_values_and_leaves_no_trace(terms_format, shuffle):
    def deal():
        random.seed(7)
        shuffle(cards := list(range(9)))
        return cards, random.random()

    expected = deal()
    random.seed()
    state = random.getstate()
    assert in_step(deal, terms_format=terms_format) == expected
    assert random.getstate() == state


def test_another_thread_takes_no_values_from_a_step_that_has_seeded():
    def draw():
        random.seed(7)
        thread = threading.Thread(target=random.random)
        thread.start()
        thread.join()
        return random.random()

    assert in_step(draw) == random.Random(7).random()


@pytest.mark.parametrize("before", [lambda: None, lambda: random.seed(1)])
def test_seeding_from_the_system_keeps_the_logged_values(before):
    assert in_step(lambda: (before(), random.seed(), random.random())[-1]) == in_step(random.random)


def test_a_new_generator_shifts_no_other_value():
    def draw():
        return os.urandom(8), random.random()

    assert in_step(lambda: random.Random() and draw()) == in_step(draw)


@pytest.mark.parametrize(("size", "error"), [(-1, ValueError), (1.0, TypeError), ("1", TypeError)])
def test_urandom_refuses_what_the_real_one_refuses(size, error):
    with pytest.raises(error):
        in_step(lambda: os.urandom(size))


def test_a_stand_in_can_be_used_like_its_function():
    class Holder:
        draw = random.random

    assert 0 <= Holder().draw() < 1
    assert 0 <= pickle.loads(pickle.dumps(random.random))() < 1  # noqa: S301
    assert len(copy.deepcopy(os.urandom)(3)) == 3
    assert pickle.loads(pickle.dumps(uuid.uuid1))().version == 1  # noqa: S301
    assert random.choice.__name__ == "choice"


# ---- who gets real values ----------------------------------------------------------------------------------------


def values():
    return time.time(), os.urandom(16), random.random()


def check_real(read):
    """``read`` returns :func:`values`. They must be real, and must not shift the values of the step."""
    (now, *drawn_first), after = in_step(lambda: (read(), values()))
    _, *drawn_again = in_step(read)
    assert now > TIME_MS / 1000 + 60
    assert not set(drawn_first) & set(drawn_again)
    assert after == in_step(values)


def test_a_query_gets_real_values():
    machine = seeded(Lottery())
    assert asked(machine, "uuid.uuid4()") != asked(machine, "uuid.uuid4()")
    assert float(asked(machine, "time.time()")) > TIME_MS / 1000 + 60


def test_a_thread_gets_real_values():
    def read():
        found = []
        thread = threading.Thread(target=lambda: found.extend(values()))
        thread.start()
        thread.join()
        return found

    check_real(read)


def test_a_log_filter_gets_real_values():
    logger = logging.Logger("filtered")

    def read():
        found = []
        logger.filters = [lambda _record: found.extend(values())]
        logger.error("")
        return found

    check_real(read)


def test_an_import_gets_real_values(tmp_path, monkeypatch):
    (tmp_path / "late.py").write_text(f"from {__name__} import values\nVALUES = values()\n")
    monkeypatch.syspath_prepend(tmp_path)

    def read():
        __import__("late")
        return sys.modules.pop("late").VALUES

    check_real(read)


def function_in(module_name):
    """Returns ``call(function)``, as if that module had defined it."""
    module = ModuleType(module_name)
    exec("def call(function, *arguments): return function(*arguments)", vars(module))
    return module.call


@pytest.mark.parametrize(
    "module", ["loguru._logger", "opentelemetry.util", "prometheus_client", "sentry_sdk"]
)
def test_an_observer_gets_real_values_but_the_code_under_its_decorator_does_not(module):
    call = function_in(module)
    check_real(lambda: (call(time.time), call(uuid.uuid4), call(random.random)))
    assert in_step(lambda: call(values)) == in_step(values)


@pytest.mark.parametrize("module", ["structlog._base", "loguru._handler", "opentelemetry.sdk.trace"])
def test_the_users_processor_of_log_records_or_spans_gets_real_values(module):
    check_real(lambda: function_in(module)(values))


def test_a_similar_name_is_no_observer():
    assert in_step(lambda: function_in("logging_service")(values)) == in_step(values)


def test_prometheus():
    gauge, timer = Gauge("last", "", registry=None), Histogram("latency", "", registry=None).time()
    in_step(gauge.set_to_current_time)
    assert gauge.collect()[0].samples[0].value > TIME_MS / 1000 + 60
    assert in_step(timer(values)) == in_step(values)


# ---- migrations --------------------------------------------------------------------------------------------------


class Stamped(Lottery):
    code_version = oldest_compatible_version = 2
    migrations = {2: lambda state: state | {"stamps": [Stamp(), Stamp()]}}  # noqa: RUF012
    stamps: list[Stamp] = []  # noqa: RUF012


def test_a_migration_gets_values_that_no_command_gets():
    old = seeded(Lottery())
    drawn(old)
    first, second = restored(Stamped(), old).stamps
    assert restored(Stamped(), old).stamps == [first, second]
    assert first.seconds == (TIME_US + 1) / 1e6
    assert (str(first.id), str(second.id)) == (
        "b367858c-831f-460d-bc4d-e78a4b432b97",
        "821e25b5-4b57-4acc-84ee-c870565d813d",
    )
    assert drawn(old, "uuid.uuid4()") != str(first.id)


def test_the_clock_of_a_migration_never_moves(monkeypatch):
    readings = iter([0, 3600])
    monkeypatch.setattr(time, "perf_counter", lambda: next(readings))
    first, second = LoggedSources().run_conversion(TIME_MS, THIRD_FORMAT, lambda: (time.time(), time.time()))
    monkeypatch.undo()
    assert first == second == TIME_MS / 1000


def test_a_state_without_a_seed_gets_no_predictable_values():
    with pytest.raises(MachineFailed, match="differently"):
        Stamped().restore(snapshot_of_dump(Lottery().dump(), 1, TIME_MS))


# ---- processes ---------------------------------------------------------------------------------------------------


def run(program):
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
def test_only_a_process_that_may_run_a_service_is_changed():
    run("""
import os, random, sys
originals = os.urandom, random.choice, random.Random.seed
import paxos_rsm.server.app, paxos_rsm.cli.app
assert originals == (os.urandom, random.choice, random.Random.seed)
from tests.support.lottery import Lottery
assert "time_machine" not in sys.modules
had_pytest = "pytest" in sys.modules
Lottery()
assert "time_machine" in sys.modules and os.urandom is not originals[0]
assert ("pytest" in sys.modules) == had_pytest
""")


@pytest.mark.slow
def test_a_function_that_a_module_keeps_gives_logged_values_from_format_4_on(tmp_path):
    (tmp_path / "early.py").write_text(
        "import functools, os\n"
        "salt = functools.partial(os.urandom, 8)\n"
        "from tests.support.lottery import Lottery\n"
    )
    run(f"""
import os, sys
sys.path.append({str(tmp_path)!r})
from paxos_rsm.server.bootstrap.machine_loading import load_machine
load_machine("early:Lottery")
from early import salt
from paxos_rsm.services.machine.sources import RUNNING, run_step

def draw(*functions):
    return run_step((1, b"seed", 1000), lambda: [each() for each in functions])

logged = draw(lambda: os.urandom(8))
RUNNING.format = 3
first, second = draw(salt, lambda: os.urandom(8))
assert [first] != logged == [second]
RUNNING.format = 4
assert draw(salt) == logged
""")


@pytest.mark.slow
def test_the_clocks_stay_redirected_after_a_test_has_restored_its_modules():
    run("""
import sys
from unittest import mock
from tests.support.lottery import Lottery, drawn, seeded
with mock.patch.dict(sys.modules):
    machine = Lottery()
assert drawn(seeded(machine), "time.time_ns()") == "1700000000123000000"
""")


@pytest.mark.slow
@pytest.mark.parametrize(
    "mocked",
    [
        "mock.patch('time.time', lambda: 5.0)",
        "mock.patch('random.random', lambda: 0.5)",
        "mock.patch('os.urandom', bytes)",
        "__import__('freezegun').freeze_time('2020-01-01')",
        "__import__('time_machine').travel(5)",
    ],
)
def test_a_mock_during_the_first_service_is_left_alone(mocked):
    run(f"""
import time
from unittest import mock
from tests.support.lottery import Lottery, drawn, seeded
with {mocked}:
    machine = Lottery()
assert time.time() > 1.75e9
assert drawn(seeded(machine)) == drawn(seeded(Lottery()))
assert drawn(machine, "time.time_ns()") == "1700000000123001000"
""")


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_forked_children_get_real_values_even_in_earlier_hooks():
    run("""
import os, time
from paxos_rsm.services.machine.sources import redirect_sources, run_step
reader, writer = os.pipe()
os.register_at_fork(after_in_child=lambda: os.write(writer, os.urandom(8)))
redirect_sources()

def fork_twice():
    for _ in range(2):
        if not (pid := os.fork()):
            os.write(writer, os.urandom(8))
            os._exit(time.time() < 60)
        assert os.waitpid(pid, 0)[1] == 0
    return time.time(), os.urandom(8)

assert run_step((1, b"seed", 1000), fork_twice) == (0.001, run_step((1, b"seed", 1000), os.urandom, 8))
assert len({os.read(reader, 8) for _ in range(4)}) == 4
""")
