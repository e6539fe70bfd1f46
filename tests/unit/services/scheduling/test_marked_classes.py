"""What a class with ``@scheduled`` or ``@task`` may look like, and how it may change while calls are pending."""

import json
from datetime import timedelta  # noqa: F401 (the classes below name it)
from functools import partial, update_wrapper, wraps

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine, scheduled, task  # noqa: F401
from paxos_rsm.machines.base import CLOCK, Timeout
from tests.support.planner import Planner, PlannerLog
from tests.support.till import restored
from tests.support.vault import stubs


def service(body, *bases):
    """Returns a class with this body, whose lines are separated by semicolons."""
    names = {"bases": bases or (Planner,)}
    lines = [f"    {line.strip()}" for line in body.split(";")]
    exec("\n".join(["class Changed(*bases):", *lines]), globals() | names, names)
    return names["Changed"]


def traced(function):
    @wraps(function)
    def wrapper(*args, **named):
        return function(*args, **named)

    return wrapper


def bare(function):
    def wrapper(self):
        return function(self)

    return wrapper


async def book_seat(): ...


def book_seats(count):
    return count and (book_seats(count - 1), book_seat())


class Timed:
    def __init__(self, function):
        update_wrapper(self, function)

    def __get__(self, instance, owner=None):
        return partial(self.__wrapped__, instance)


@pytest.mark.parametrize(
    ("body", "word"),
    [
        ("@scheduled; async def work(self): ...", "async"),
        ("@scheduled; def work(self): yield", "yield"),
        ("@scheduled; def work(self, text): ...", "annotation"),
        ("@scheduled; def work(self, *texts: str): ...", "ordinary"),
        ("@scheduled; def work(self, tags: list[str] = []): ...", "immutable"),
        ("@traced; @traced; @scheduled(every=5); def work(self): ...", "above"),
        ("@bare; @scheduled(every=5); def work(self): ...", "above"),
        ("@Timed; @scheduled(every=5); def work(self): ...", "above"),
        ("@scheduled; @traced; async def work(self): ...", "async"),
        ("@scheduled; @bare; async def work(self): ...", "async"),
        ("async def book(self): ...; def DoOther(self, *_): self.book()", "DoOther uses book"),
        ("@traced; async def book(self): ...; def each(self): [self.book() for _ in 'a']", "each uses book"),
        ("def DoOther(self, *_): book_seat()", "DoOther uses book_seat"),
        ("def DoOther(self, *_): book_seats(2)", "DoOther uses book_seat"),
        ("@traced; def each(self): [book_seat() for _ in 'a']", "each uses book_seat"),
        ("async def book(self): ...; @classmethod; def each(cls): cls.book(1)", "each uses book"),
        (
            "async def book(self): ...; @scheduled; def work(self): self.book();"
            "@task(timeout=1); def pay(self, call): self.work.schedule()",
            "work uses book",
        ),
        (
            "async def book(self): ...; def shared(self): self.book(); def DoOther(self, *_): self.shared();"
            "@task(timeout=1); def pay(self, call): self.shared()",
            "shared uses book",
        ),
        ("@scheduled; def work(self) -> int: ...", "result"),
        ("@scheduled; def work(self, lock: type(__import__('threading').Lock())): ...", "saved"),
        ("@scheduled(every=5); def work(self, text: str): ...", "default"),
        ("@scheduled(every=0); def work(self): ...", "millisecond"),
        ("@scheduled(every='0 3 * * *'); def work(self): ...", "time zone"),
        ("@scheduled(every=5, tz='UTC'); def work(self): ...", "cron"),
        ("@scheduled(every='10m', tz='UTC'); def work(self): ...", "five fields"),
        ("@scheduled(every='0 3 * * *', tz='Mars'); def work(self): ...", "time zone"),
        ("@task(timeout=1); def work(self, text: str): ...", "call"),
        ("@task; def work(self, call): ...", "timeout"),
        ("@task(timeout=1, every=60); def work(self, call): ...", "@scheduled"),
        ("@task(timeout=None); def work(self, call): ...", "timeout"),
        ("@task(timeout=1, backoff=5); def work(self, call): ...", "list"),
        ("@task(timeout=1, concurrency=0); def work(self, call): ...", "concurrency"),
        ("@scheduled; def DoOther(self): ...", "proto"),
        ("@scheduled; def digest(self): ...", "renamed"),
        ("@scheduled; def work(self): ...; alias = work", "once"),
        ("undo_exceptions = False", "undo"),
        ("def dump(self): ...; def load(self, state): ...", "declared"),
    ],
)
def test_a_class_that_cannot_work_is_refused(body, word):
    with pytest.raises((TypeError, ValueError), match=word):
        service(body)()


def test_a_decorator_below_the_mark_works():
    log = PlannerLog(service("@scheduled; @traced; def work(self, text: str): self.seen.append(text)"))
    log.do("self.work.schedule('a')")
    log.advance(0)
    assert log.seen == ["a"]


def test_a_field_may_have_the_name_of_a_coroutine():
    assert service("async def text(self): ...; def read(self, request): return request.text")().seen == []
    assert service("def read(self, request): return request.book_seat")().seen == []


def test_tasks_and_their_helpers_may_run_a_coroutine():
    cls = service(
        "async def load_page(self): ...; def fetch(self): __import__('asyncio').run(self.load_page());"
        "@task(timeout=1); def pay(self, call): self.fetch(), self.load_page, book_seat, book_seats;"
        "def DoOther(self, *_): self.pay.schedule(); async def take(self): ..."
    )
    assert cls().seen == []


def test_an_override_keeps_a_repeating_job_or_ends_it_explicitly():
    base = service("@scheduled(every=5); def prune(self): self.seen.append('base')")
    with pytest.raises(TypeError, match="override of prune"):
        service("def prune(self): ...", base)()
    for body, seen in [
        ("@scheduled(every=5); def prune(self): self.seen.append('own')", ["own"]),
        ("prune = None", []),
    ]:
        log = PlannerLog(service(body, base))
        log.advance(5000)
        assert log.seen == seen


@pytest.mark.parametrize(
    "code",
    ["async def send(self, call): ...", "def send(self, call): yield", "async def send(self, call): yield"],
)
def test_a_task_whose_code_never_begins_stays_pending(code):
    log = PlannerLog(service(f"@task(timeout=1); @traced; {code}"))
    log.do("self.send.schedule(key=1)")
    (attempt,) = log.start()
    log.finish(attempt.run())
    assert "never runs" in attempt.mistake
    assert log.pending("send")[1]["error"] == "TypeError"


def test_pending_calls_alone_are_a_state():
    cls = service(
        "def Do(self, request, context): ...; @scheduled; def work(self): ...",
        ServiceMachine,
        stubs.VaultServicer,
    )
    assert json.loads(cls().dump())["state"] == {}


def test_the_format_of_the_shape_and_of_the_calls():
    log = PlannerLog(service("@scheduled(every=timedelta(minutes=1)); def tick(self): ..."))
    log.do("self.send.schedule('a', key='k'), self.send.schedule('b', key='l')")
    (attempt,) = log.start(1)
    dump = json.loads(log.machine.dump())
    shape = dump["shape"]["self"]
    assert shape["send"] == "task(text: str, expression?: str)"
    assert shape["empty"] == "scheduled(boxes: list[Box])"
    assert shape["tick"] == "scheduled() every 60000 ms"
    assert (
        scheduled(every="30 2 * * *", tz="Europe/Berlin")(lambda self: None).every
        == "30 2 * * * Europe/Berlin"
    )
    assert dump["state"]["send"]["k"] == {
        "due_ms": 1_700_000_011_000,
        "args": {"text": "a"},
        "id": {"$": "UUID", "value": attempt.call.id},
        "attempts": 1,
        "running": True,
    }
    assert dump["state"]["send"]["l"]["turn"] == 1
    repetition = {"due_ms": 1_700_000_040_000, "args": {}, "every": "60000 ms"}
    assert dump["state"]["tick"] == {"$": "dict", "value": [[None, repetition]]}


def test_damaged_calls_are_refused_at_the_load():
    log = PlannerLog()
    log.do("self.note.schedule('a')")
    snapshot = b"".join(log.machine.snapshot()).replace(b'"due_ms"', b'"due_xx"')
    with pytest.raises(MachineFailed, match="damaged"):
        Planner().restore([snapshot])


# ---- changed code ------------------------------------------------------------------------------------------------

FIRST = "@scheduled; def remind(self, order: int): ..."
SHOWS = "self.seen.append(repr(order))"


def deployed(body, *, is_pending):
    """Returns a log whose code has changed from FIRST, and whose due calls have run."""
    log = PlannerLog(service(FIRST))
    if is_pending:
        log.do("self.remind.schedule(7, after=1, key='k')")
    return deploy(log, body)


def deploy(log, body):
    terms = log.machine._rsm_logged_terms
    log.time_out([terms.pausing_timeout()])
    cls = service(body)
    log.machines = [restored(cls(), log.machine) for _ in range(2)]
    log.time_out([Timeout(CLOCK, log.time_ms), *log.machine.announcements(log.machine.versions, None)])
    log.advance(1000)
    return log


def loaded(body, *, is_pending):
    log = PlannerLog(service(FIRST))
    if is_pending:
        log.do("self.remind.schedule(7, after=1, key='k')")
    changed = PlannerLog(service(body))
    for machine in changed.machines:
        machine.load(log.machine.dump())
    changed.advance(1000)
    return changed


@pytest.mark.parametrize(
    "body",
    [
        f"@scheduled; def remind(self, order: int, tone: str = 'kind'): {SHOWS}",
        f"@scheduled; def remind(self, order: int): {SHOWS}; @task(timeout=1); def added(self, call): ...",
    ],
)
def test_a_change_that_harms_no_pending_call_needs_no_version(body):
    assert loaded(body, is_pending=True).seen == ["7"]


HARMFUL = [
    "@scheduled; def nudge(self, order: int): ...",
    "@scheduled; def remind(self, number: int): ...",
    "@scheduled; def remind(self, order: str): ...",
    "@scheduled; def remind(self, order: int, tone: str): ...",
    "@scheduled; def remind(self): ...",
    "remind: int = 0",
]


@pytest.mark.slow
@pytest.mark.parametrize("body", HARMFUL)
def test_any_other_change_needs_a_migration_only_while_calls_are_pending(body):
    assert loaded(body, is_pending=False).seen == []
    with pytest.raises(MachineFailed, match="remind"):
        loaded(body, is_pending=True)
    with pytest.raises(MachineFailed, match="remind"):
        deployed(f"code_version = 2; {body}", is_pending=True)


def renamed(state):
    state["nudge"] = state.pop("remind")
    for call in state["nudge"].values():
        call["args"]["order"] = str(call["args"]["order"])
    return state


@pytest.mark.parametrize(("is_pending", "seen"), [(True, ["'7'"]), (False, [])])
def test_a_migration_carries_calls_over_and_works_without_any(is_pending, seen):
    body = f"code_version = 2; migrations = {{2: renamed}}; @scheduled; def nudge(self, order: str): {SHOWS}"
    assert deployed(body, is_pending=is_pending).seen == seen


def without_time(state):
    del state["remind"]["k"]["due_ms"]
    return state


def test_a_migration_that_damages_a_call_is_refused():
    with pytest.raises(MachineFailed, match="remind"):
        deployed(f"code_version = 2; migrations = {{2: without_time}}; {FIRST}", is_pending=True)


def with_two_tasks(state):
    state["send"] = {key: {"due_ms": 0, "args": {"text": key}} for key in "ab"}
    return state


def test_a_migration_can_make_the_calls_of_a_task():
    log = deployed(f"code_version = 2; migrations = {{2: with_two_tasks}}; {FIRST}", is_pending=False)
    attempts = log.start()
    for each in attempts:
        log.finish(each.run())
    assert (log.seen, len({each.id for each in attempts})) == (["a", "b"], 2)


def with_copied_calls(state):
    state["nudge"] = state["remind"]
    return state


def test_calls_that_a_migration_has_copied_are_independent():
    nudge = f"@scheduled; def nudge(self, order: int): {SHOWS}"
    remind = "@scheduled; def remind(self, order: int): raise KeyError"
    body = f"code_version = 2; migrations = {{2: with_copied_calls}}; {remind}; {nudge}"
    log = deployed(body, is_pending=True)
    assert (log.seen, list(log.pending("remind"))) == (["7"], ["k"])


def test_a_cancelled_task_does_not_become_a_scheduled_command():
    log = PlannerLog()
    log.do("self.send.schedule('a', key='k')")
    log.start()
    log.do("self.send.cancel('k')")
    with pytest.raises(MachineFailed, match="send"):
        deploy(log, "code_version = 2; @scheduled; def send(self, text: str): ...")


def test_a_repetition_does_not_become_the_call_of_a_task():
    log = PlannerLog(service("@scheduled(every=60); def report(self): ..."))
    with pytest.raises(MachineFailed, match="report"):
        deploy(log, "code_version = 2; @task(timeout=1); def report(self, call): ...")
