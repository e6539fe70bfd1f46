"""The test tools give commands the clocks and random values that members give them, and name what still differs."""

import random
import time
import uuid
import warnings
from dataclasses import dataclass, field

import pytest
import time_machine

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.services.machine.sources import redirect_sources
from paxos_rsm.testing import DeterminismWarning, ServiceTester, simulate
from tests.support.lottery import EVERYTHING, TIME_MS, Lottery
from tests.support.till import Entry, stubs

redirect_sources()
CAPTURED_RANDOM = random.random.__wrapped__
CAPTURED_UUID = uuid.uuid1.__wrapped__


def add(tester, note=""):
    return stubs.TillStub(tester.channel()).Add(Entry(note=note)).note


@pytest.fixture
def no_warnings():
    with warnings.catch_warnings(action="error", category=DeterminismWarning):
        yield


@pytest.mark.usefixtures("no_warnings")
@pytest.mark.parametrize(
    "expression",
    [
        EVERYTHING,
        "time.time(), datetime.date.today(), time.ctime()",
        "secrets.token_hex(), choice('abcdefgh'), random.SystemRandom().random(), random.Random().random()",
        "random.seed(5), random.random(), random.choice('abc'), random.seed()",
        "uuid.uuid1(), getattr(uuid, 'uuid7', uuid.uuid1)()",
    ],
)
def test_an_emulated_line_is_not_suspect(expression):
    tester = ServiceTester(Lottery)
    stubs.TillStub(tester.channel()).Add(Entry(note=expression, cents=5))
    tester.advance(1)
    assert len(tester.machine.notes) == 2


def test_only_a_tester_with_a_given_time_repeats_its_values():
    def token(**options):
        return add(ServiceTester(Lottery, **options), "uuid.uuid4()")

    assert token(time_ms=TIME_MS) == token(time_ms=TIME_MS)
    with pytest.importorskip("freezegun").freeze_time("2020-01-01"):
        assert token() != token()


def test_a_tester_with_a_given_time_keeps_the_ids_of_earlier_releases():
    assert (
        add(ServiceTester(Lottery, time_ms=TIME_MS), "logged.uuid4()")
        == "5e3c503b-2626-4765-bbb2-000f2c382a8d"
    )


def test_commands_get_the_time_of_a_tests_travel():
    tester = ServiceTester(Lottery)
    with time_machine.travel(2_000_000_000) as traveller:
        first, second = add(tester, "f'{time.time()} {time.time()}'").split()
        traveller.shift(3600)
        assert 2e9 <= float(first) == float(second) <= float(add(tester, "time.time()")) - 3600
    assert float(add(tester, "time.time()")) == pytest.approx(tester.machine.time_ms / 1000, abs=0.001)


def test_a_failure_under_a_moving_mock_names_it():
    with (
        pytest.importorskip("freezegun").freeze_time("2020-01-01", auto_tick_seconds=1),
        pytest.raises(AssertionError, match="mocked the clock"),
    ):
        add(ServiceTester(Lottery), "time.time()")


class Storing(ServiceMachine, stubs.TillServicer):
    notes: list[str] = []  # noqa: RUF012

    def __init__(self, value_of=None):
        self.value_of = value_of

    unsaved_attributes = ("value_of",)

    def Add(self, request, context):
        self.notes.append(str(self.value_of()))
        return request


@pytest.mark.parametrize(
    ("value_of", "cause"),
    [
        (lambda: time.monotonic_ns(), "monotonic"),
        (lambda draw=CAPTURED_UUID: draw(), "uuid4"),
        (lambda draw=CAPTURED_RANDOM: draw(), "default"),
    ],
)
def test_a_value_that_still_differs_is_named(value_of, cause):
    with pytest.raises(AssertionError, match=rf"test_logged_sources.py:\d+: .*{cause}"):
        add(ServiceTester(lambda: Storing(value_of)))


def test_a_uuid_from_the_systems_generator_is_named():
    """time-machine turns that generator off while it travels, but other libraries may turn it on again."""
    generator = pytest.importorskip("_uuid")
    with pytest.raises(AssertionError, match="uuid4"):
        add(ServiceTester(lambda: Storing(lambda: generator.generate_time_safe())))


@dataclass
class Shelf:
    tags: set[str] = field(default_factory=set)


class Tagging(ServiceMachine, stubs.TillServicer):
    shelves: dict[str, Shelf] = {}  # noqa: RUF012
    listed: list[str] = []  # noqa: RUF012
    arrange = staticmethod(list)

    def Add(self, request, context):
        tags = self.shelves.setdefault("", Shelf()).tags
        tags.add(request.note)
        self.listed = self.arrange(tags)
        return request

    def Get(self, request, context):
        return Entry(note=str(len(self.shelves[""].tags)))


def fill(tester):
    for note in "abcdefghijklmnopqrst":
        add(tester, note)


def test_the_order_of_a_set_is_named():
    with pytest.raises(AssertionError, match="depends on the order of a set"):
        fill(ServiceTester(Tagging))


def test_a_sorted_set_passes():
    tester = ServiceTester(type("Sorting", (Tagging,), {"arrange": staticmethod(sorted)}))
    fill(tester)
    assert stubs.TillStub(tester.channel()).Get(Entry()).note == "20"


def test_a_migration_of_a_dump_may_draw():
    class Numbered(Lottery):
        code_version = oldest_compatible_version = 2
        migrations = {2: lambda state: state | {"notes": [uuid.uuid4().hex]}}  # noqa: RUF012

    assert len(ServiceTester(Numbered, dump=Lottery().dump(), dump_version=1).machine.notes) == 1


class Ordinary(Lottery):
    def value_of(self, _expression):
        return super().value_of(f"{EVERYTHING}, time.time(), time.gmtime()[:], random.Random().random()")

    def Get(self, request, context):
        return Entry(note=str(self.notes[-1:]))


@pytest.mark.slow
@pytest.mark.usefixtures("no_warnings")
def test_simulate_accepts_clocks_and_random_values():
    simulate(Ordinary, seeds=2, events=300)
