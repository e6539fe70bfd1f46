"""An administrator reads and changes one part of a declared state."""

import enum
import json
from collections import Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import cached_property
from typing import Annotated, Any, Literal, NamedTuple, NotRequired, TypedDict
from uuid import UUID

import pydantic
import pytest

from paxos_rsm.cli.failures import BadInput
from paxos_rsm.cli.state.editing import steps_of
from paxos_rsm.grpcio import ServiceMachine, scheduled
from paxos_rsm.machines.base import VERSION
from paxos_rsm.machines.internal import TERMS_FORMAT_2
from paxos_rsm.machines.upgrade import THIRD_FORMAT
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.machine.service_machine import local_state_of, upgrades_of
from paxos_rsm.services.messages.calls import CALLER, decode_call, encode_call
from paxos_rsm.services.messages.edits import EDIT_STATE, with_administrator
from paxos_rsm.services.messages.text import call_text
from paxos_rsm.services.port.hosting import ServiceHosting
from tests.support.declared_states import Crate
from tests.support.edits import DELETE, ask, edit, edit_call, read, submit
from tests.support.planner import Planner, PlannerLog
from tests.support.till import restored
from tests.support.vault import RAISED, Order, Vault, VaultLog, call_of, stubs


class Phase(enum.Enum):
    QUEUED = 1
    DONE = 2


class Limits(TypedDict):
    cpus: int
    disks: NotRequired[int]


@dataclass(frozen=True)
class Spot:
    row: int
    seat: int


class Stop(NamedTuple):
    minutes: int
    guests: list[str]


@dataclass(frozen=True)
class Tour:
    stop: Stop
    kind: Literal["bus", "boat"] = "bus"


@dataclass
class Meter:
    last: deque[int] = field(default_factory=lambda: deque(maxlen=2))
    counts: dict[str, int] = field(default_factory=lambda: defaultdict(int))
    at: datetime | None = None


class Team(pydantic.BaseModel):
    size: int = pydantic.Field(default=1, gt=0)
    scores: list[Annotated[int, pydantic.Field(le=10)]] = [1]
    name: str = ""


@dataclass
class Job:
    priority: int = 0
    phase: Phase = Phase.QUEUED
    labels: set[str] = field(default_factory=set)

    @cached_property
    def double(self):
        return 2 * self.priority


class Farm(ServiceMachine, stubs.VaultServicer):
    """The text of a request is a statement, which the command executes."""

    jobs: dict[str, Job] = {"a": Job(), "b": Job(1)}  # noqa: RUF012
    urgent: list[Job] = [jobs["a"]]  # noqa: RUF012
    modes: dict[int, Literal["on", "off"]] = {1: "on"}  # noqa: RUF012
    limits: Limits = {"cpus": 1}  # noqa: RUF012
    spot: Spot = Spot(1, 2)
    team: Team = Team()
    crate: Crate = Crate(count=1, tags=["x"], person="ann", crates=[Crate(), Crate(count=2)])
    price: Decimal | None = None
    since: datetime = datetime(2020, 1, 1, tzinfo=UTC)
    recent: deque[float] = deque(maxlen=2)  # noqa: RUF012
    visits: defaultdict[str, int] = defaultdict(int)  # noqa: RUF012
    votes: Counter[UUID] = Counter()  # noqa: RUF012
    other: Any = None
    guests: list[str] = ["ann"]  # noqa: RUF012
    tour: Tour = Tour(Stop(5, guests))
    names: set[str] = {"a", "b"}  # noqa: RUF012
    meters: dict[str, Meter] = {"a": Meter()}  # noqa: RUF012
    local: datetime = datetime(2020, 1, 1)
    days: dict[datetime, int] = {local: 1}  # noqa: RUF012
    pause: timedelta = timedelta(1)

    @cached_property
    def total(self):
        return sum(each.priority for each in self.jobs.values())

    def Do(self, request, context):
        exec(request.text, globals(), {"self": self})
        return Order()


NEW_JOB = {"labels": ["x"], "priority": 3, "phase": "DONE"}
NEW_METER = {
    "last": {"$": "deque", "value": [], "maxlen": 2},
    "counts": {"$": "defaultdict", "value": {}, "factory": "int"},
    "at": None,
}


@pytest.fixture
def log():
    return PlannerLog(Farm)


@pytest.mark.parametrize(
    ("path", "value", "check"),
    [
        ("jobs.a", {"priority": 5}, "self.urgent[0] is self.jobs['a'] == Job(5)"),
        ("urgent[-1].phase", "DONE", "self.jobs['a'].phase is Phase.DONE"),
        ("jobs.a.labels", ["y"], "self.jobs['a'].labels == {'y'}"),
        ("jobs.c", NEW_JOB, "self.jobs['c'] == Job(3, Phase.DONE, {'x'})"),
        ("jobs.a", DELETE, "list(self.jobs) == ['b'] and self.urgent == [Job()]"),
        ("urgent", [], "self.urgent == [] and 'a' in self.jobs"),
        ("modes[2]", "off", "self.modes == {1: 'on', 2: 'off'}"),
        ("spot", {"seat": 9}, "self.spot == Spot(1, 9)"),
        ("limits", {"disks": 2}, "self.limits == {'cpus': 1, 'disks': 2}"),
        ("tour", {"kind": "boat"}, "self.tour.kind == 'boat' and self.tour.stop.guests is self.guests"),
        (
            "tour",
            {"stop": {"minutes": 6, "guests": ["bob"]}},
            "self.tour == Tour(Stop(6, ['bob'])) and self.tour.stop.guests is self.guests",
        ),
        ("names['a']", DELETE, "self.names == {'b'}"),
        ("meters.b", NEW_METER, "repr(self.meters['b']) == repr(Meter())"),
        (
            "meters.a.at",
            {"$": "datetime", "value": "2030-01-01"},
            "self.meters['a'].at == datetime(2030, 1, 1)",
        ),
        ("local", "2030-01-01", "self.local == datetime(2030, 1, 1)"),
        ("days['2020-01-01']", 2, "self.days == {self.local: 2}"),
        ("team.size", 4, "self.team.model_dump(exclude_unset=True) == {'size': 4}"),
        ("price", "1.50", "self.price == Decimal('1.50')"),
        ("since", "2021-01-01T00:00:00Z", "self.since == datetime(2021, 1, 1, tzinfo=UTC)"),
        ("recent", [1], "repr(self.recent) == 'deque([1.0], maxlen=2)'"),
        (f"votes['{UUID(int=1)}']", 2, "self.votes == {UUID(int=1): 2}"),
        (
            "crate",
            {"count": 7, "seal": "YQ=="},
            "(self.crate.count, self.crate.seal, self.crate.tags) == (7, b'a', ['x'])",
        ),
        ("crate.tags", ["y", "z"], "self.crate.tags == ['y', 'z']"),
        ("crate.label", {}, "self.crate.HasField('label')"),
        ("crate.labels", {"k": {"text": "t"}}, "self.crate.labels['k'].text == 't'"),
        ("crate.person", None, "self.crate.WhichOneof('owner') is None"),
        ("crate.crates[0]", DELETE, "list(self.crate.crates) == [Crate(count=2)]"),
        ("crate.crates[0].count", 4, "[each.count for each in self.crate.crates] == [4, 2]"),
    ],
)
def test_an_edit_changes_one_value_and_stays_through_an_undo(log, path, value, check):
    before = log.machine.dump()
    ask(log, edit_call(steps_of(path), value))
    assert log.machine.dump() == before
    edit(log, steps_of(path), value)
    assert log.do("self.jobs.clear(); raise KeyError") == RAISED
    assert log.do(f"assert {check}") == ""


@pytest.mark.parametrize(
    ("path", "value", "words"),
    [
        (
            "jobs.a",
            {"phase": "DONE", "priority": "high"},
            "priority is declared as int, but would have a str",
        ),
        ("jobs.a.phase", "LOST", 'Write a Phase as one of "QUEUED", "DONE"'),
        ("jobs.c", NEW_JOB | {"phase": 2}, 'one of "QUEUED", "DONE"'),
        ("price", 5, 'an int. Write a Decimal as "1.50"'),
        ("price", "abc", 'Write a Decimal as "1.50"'),
        ("pause", "1h", "Write a timedelta as .*3600"),
        ("modes['1']", DELETE, "the path has a str. Write an int as 5"),
        ("modes", {"1": "off"}, "KEY, VALUE"),
        ("names['z']", DELETE, "does not exist"),
        ("names['a']", "z", "can only be deleted"),
        ("tour.stop", {"minutes": 6}, "Set self.tour as a whole"),
        ("tour", {"stop": {"guests": [], "minutes": "x"}}, "declared as int"),
        ("meters.a.at", "2030-01-01 10:00", "needs a time zone"),
        ("meters.b", NEW_METER | {"at": "2030-01-01"}, "needs a time zone"),
        ("jobs.a.prio", 1, "no field 'prio'. It has: priority, phase, labels"),
        ("jobs.a.priority", DELETE, "can only be set"),
        ("jobs.z", DELETE, "does not exist"),
        ("jobs.z.priority", 1, "does not exist"),
        ("jobs.c", {"priority": 1}, "exactly the fields priority, phase, labels"),
        ("jobs.c", NEW_JOB | {"labels": [1]}, "Job.labels is declared as"),
        ("jobs[5]", NEW_JOB, "a key of self.jobs is declared as str"),
        ("urgent", [NEW_JOB], "other fields may share"),
        ("limits.cpus", DELETE, "required key"),
        ("limits.gpus", 1, "cannot have the key"),
        ("spot.row", 5, "Set self.spot as a whole"),
        ("recent", [1, 2, 3], "at most 2"),
        ("visits", {"a": 1}, "declared as defaultdict"),
        ("other", {"$": "Popen"}, "does not declare"),
        ("other", json.loads("[" * 30 + "]" * 30), "levels"),
        ("crate", {"count": 3, "size": "big"}, "takes int"),
        ("crate.count", 2**70, "does not fit"),
        ("crate.company", 1, "same oneof"),
        ("crate.tags[0]", "y", "as a whole"),
        ("total", 1, "no field 'total'"),
        ("time_ms", 1, "no field 'time_ms'"),
        ("self", {}, "as a whole"),
    ],
)
def test_a_wrong_edit_changes_nothing_even_without_a_dry_run(log, path, value, words):
    before = log.machine.dump()
    with pytest.raises(StatusError, match=words):
        ask(log, edit_call(steps_of(path), value))
    with pytest.raises(StatusError, match="no longer fits"):
        submit(log, edit_call(steps_of(path), value, "any"))
    assert log.machine.dump() == before


@pytest.mark.parametrize(
    ("path", "value", "words"),
    [
        ("modes[1]", "of", "one of 'on', 'off'"),
        ("modes", {"$": "dict", "value": [[1, "of"]]}, "one of 'on', 'off'"),
        ("tour", {"kind": "car"}, "one of 'bus', 'boat'"),
        ("meters.b", NEW_METER | {"last": []}, 'Meter.last in the form.*"maxlen": ?2'),
        ("meters.b", NEW_METER | {"counts": {}}, "Meter.counts in the form.*defaultdict"),
        ("jobs.a.priority", True, "a bool"),
        ("team", {"size": 0}, "greater than 0"),
        ("team.scores[0]", 11, "less than or equal to 10"),
        ("since", "2021-01-01T00:00:00", "time zone"),
    ],
)
def test_the_dry_run_also_checks_what_the_shape_lacks(log, path, value, words):
    with pytest.raises(StatusError, match=words):
        ask(log, edit_call(steps_of(path), value))


def test_a_tag_fits_only_its_own_edit_of_an_unchanged_value(log):
    path = ["jobs", "a"]
    tag = ask(log, edit_call(path, {"priority": 5}))["tag"]
    for call in edit_call(path, {"priority": 6}, tag), edit_call(path, {"priority": 5}):
        with pytest.raises(StatusError, match="differs from the dry run"):
            submit(log, call)
    log.do("self.jobs['a'].labels.add('new')")
    with pytest.raises(StatusError, match="differs from the dry run"):
        submit(log, edit_call(path, {"priority": 5}, tag))
    assert log.machine.jobs["a"].priority == 0


def test_what_was_read_can_be_sent_back(log):
    for name in read(log).keys() - {"$", "$outline"}:
        assert edit(log, [name], read(log, name)) == []
    assert edit(log, ["team"], read(log, "team") | {"name": "web"}) == [["self.team.name", "", "web"]]


def test_caches_change_no_tag_and_an_edit_drops_them(log):
    machine = log.machine
    assert (machine.total, machine.jobs["a"].double) == (1, 0)
    edit(log, ["jobs", "a"], {"priority": 5})
    assert (machine.total, machine.jobs["a"].double) == (6, 10)


def test_a_large_value_appears_as_an_outline(log):
    log.do("self.jobs = {str(n): Job(n) for n in range(500)}")
    outline = read(log, "jobs")
    assert (outline["$length"], len(outline["$first"])) == (500, 30)
    assert outline["$first"][7] == ["7", read(log, "jobs", "7")]
    with pytest.raises(StatusError, match="cannot take this value"):
        edit(log, ["jobs"], outline)


@pytest.mark.parametrize(
    ("stored", "value"),
    [
        (print, None),
        (Crate(tags=["a"]).tags, ["a"]),
        (defaultdict(lambda: 0), {"$": "defaultdict", "value": {}, "factory": "int"}),
    ],
)
def test_an_edit_replaces_a_value_that_cannot_be_saved(stored, value):
    log = VaultLog(Farm())
    log.machine.other = stored
    with pytest.raises(TypeError, match=r"self\.other"):
        log.machine.dump()
    edit(log, ["other"], value)
    assert json.loads(log.machine.dump())["state"]["other"] == value


# ---- pending calls and deadlines ---------------------------------------------------------------------------------


def test_deleting_a_pending_call_cancels_it():
    log = PlannerLog()
    log.do("self.note.schedule('a', after=1), self.note.schedule('b', key=('k', 1), after=1)")
    log.do("self.note.schedule('c', after=1)")
    first, _, _ = log.pending("note")
    with pytest.raises(StatusError, match="only delete"):
        edit(log, ["note", str(first), "due_ms"], 0)
    edit(log, steps_of(f"note['{first}']"), DELETE)
    edit(log, steps_of("note['k', 1]"), DELETE)
    log.advance(1000)
    assert log.seen == ["c"]


def test_a_running_task_gets_no_further_attempt_but_its_result_counts():
    log = PlannerLog()
    log.do("self.send.schedule('crashes', key='a'), self.send.schedule('succeeds', key='b')")
    _, succeeds = log.start()
    edit(log, ["send", "a"], DELETE)
    edit(log, ["send", "b"], DELETE)
    log.finish(succeeds.run())
    log.advance(60_000)
    assert (log.start(), log.pending("send"), log.seen) == ([], {}, ["succeeds"])


def test_a_repeating_call_cannot_be_deleted():
    class Ticking(Planner):
        @scheduled(every=5)
        def tick(self):
            pass

    log = PlannerLog(Ticking)
    log.advance(1)
    with pytest.raises(StatusError, match="does not repeat"):
        edit(log, ["tick", None], DELETE)


@pytest.mark.parametrize("due", [[], ["soon"], [{"$": "float", "value": "nan", "bits": "7ff8000000000000"}]])
def test_an_edit_that_breaks_the_next_deadline_is_undone(due):
    class Loose(Vault):
        delayed: list[Any] = []  # noqa: RUF012

    log = PlannerLog(Loose)
    log.do("note")
    with pytest.raises(StatusError, match="next_deadline_ms would fail"):
        edit(log, ["delayed"], [due])
    log.advance(1)
    assert (log.machine.delayed, log.machine.count) == ([], 1)


def test_deadlines_without_the_undo_allow_no_edit():
    class Unprotected(Vault):
        undo_exceptions = False

    log = VaultLog(Unprotected())
    for send in ask, submit:
        with pytest.raises(StatusError, match="needs the undo"):
            send(log, edit_call(["count"], 1, "any"))


# ---- upgrades ----------------------------------------------------------------------------------------------------


def test_a_pause_allows_reads_and_no_edit():
    log = VaultLog()
    log.time_out([upgrades_of(log.machine).pausing_timeout()])
    assert read(log, "count") == 0
    with pytest.raises(StatusError, match="Finish the upgrade"):
        ask(log, edit_call(["count"], 1))
    with pytest.raises(StatusError, match="not executed"):
        submit(log, edit_call(["count"], 1, "any"))


def test_under_format_3_an_edit_gets_the_result_of_the_last_release():
    log = VaultLog()
    log.machines = [Vault()]
    log.time_out(log.machine.announcements({VERSION: 1, TERMS_FORMAT_2: THIRD_FORMAT - 1}, None))
    assert (upgrades_of(log.machine).terms.format, read(log, "count")) == (THIRD_FORMAT, 0)
    with pytest.raises(StatusError, match="Finish the upgrade"):
        ask(log, edit_call(["count"], 1))
    with pytest.raises(StatusError, match="not all members have a method"):
        submit(log, edit_call(["count"], 1, "any"))
    assert restored(Vault(), log.machine).count == 0


# ---- records of an edit ------------------------------------------------------------------------------------------


def test_only_the_audit_log_gets_the_keys_and_an_undo_repeats_no_line(caplog):
    log, lines = VaultLog(), []
    local_state_of(log.machine).on_edit = lambda *line: lines.append(line)
    request = decode_call(edit_call(["boxes", "ann", "cents"], 4711, "any")).request
    call = with_administrator(encode_call(EDIT_STATE, request, [(CALLER, "claimed")]), "root")
    submit(log, call)
    log.do("ruin")
    assert lines == [("root", "self.boxes['ann']['cents']", "", 2)]
    (record,) = (each for each in caplog.records if "edited" in each.getMessage())
    assert (record.getMessage(), record.user) == ("an administrator has edited self.boxes", "root")
    assert ServiceHosting(log.machine).edited_in(call) == "self.boxes"
    assert call_text(call) == "state --at self.boxes['ann']['cents'] --set 4711 --if any by root"


def test_other_calls_keep_their_bytes():
    call = call_of("Do", EDIT_STATE)
    assert with_administrator(call, "root") == call


@pytest.mark.parametrize("path", ["jobs['a'].priority", "self.jobs.a.priority", '.state.jobs["a"].priority'])
def test_a_path_is_written_as_in_python_or_in_a_diff(path):
    assert steps_of(path) == ["jobs", "a", "priority"]


@pytest.mark.parametrize("path", ["", "len(jobs)", "jobs[name]", "jobs[1:]", "jobs[open('x')]", "jobs[{1}]"])
def test_a_path_has_no_code(path):
    with pytest.raises(BadInput, match="needs a path"):
        steps_of(path)
