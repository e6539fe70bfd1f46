"""Draws versions of a class, and says whether servers may be upgraded from one to the other."""

import linecache
from dataclasses import dataclass
from itertools import count
from types import ModuleType

TEXT = """
from dataclasses import dataclass
from enum import Enum
from typing import NamedTuple

from paxos_rsm.objects import Events, Replicated, command, query{imports}

LIMIT = {limit}


class Colour(Enum):
    RED = "red"
    {member}


class Place(NamedTuple):
    line: int
    {column}


@dataclass(frozen=True, slots=True)
class Note:
    text: str
    {note}


FIRST = Note("first")


@dataclass(frozen=True)
class Job:
    client: int
    number: {number}
    colour: Colour = Colour.RED
    place: Place = Place(1)
    {field}


def {helper}(jobs, client):
    return jobs.setdefault(client, [])


class Jobs(Replicated):
    jobs: dict[int, list[Job]]
    last: {last}
    notes: list[{noted}]
    added: Events[Job] = Events(keep=3)
    places: set[Place]
    texts: dict[Note, Colour]
    asked: int = 0
    rung: int = 0
    weight: int = {weight}
    {attribute}
    {retired}

    {changed}

    @command{old}
    def add{suffix}(self, client: int, number: int) -> Job:
        job = Job(client, number)
        {helper}(self.jobs, client).append(job)
        self.last[client] = job
        self.notes += {notes}
        del self.notes[:-5]
        self.added.send(job)
        self.places.add(Place(number % 3))
        self.texts[FIRST] = Colour.RED
        if number % LIMIT == 0:
            self.asked += 1
            self.after(number % 7, self.{ring}, job)
        return job

    @command(raises=KeyError)
    def keep(self, job: Job, notes: frozenset[Note]) -> frozenset[Note]:
        if self.last.get(job.client) == job:
            raise KeyError(job)
        self.last[job.client] = job
        self.notes += notes
        self.after(2, self.{ring}, job)
        self.asked += 1
        return notes

    @command
    def {ring}(self, job: Job) -> None:
        self.rung += {rings}

    {forget}

    {command}

    @query
    def numbers(self, client: int) -> list[int]:
        return [job.number for job in self.jobs.get(client, [])]

    @query
    def missing_rings(self) -> int:
        return self.asked - self.rung
"""

FIRST = {
    "imports": "",
    "limit": "5",
    "member": "",
    "number": "int",
    "field": "",
    "note": "",
    "noted": "Note",
    "notes": "[Note(str(number))]",
    "column": "",
    "helper": "jobs_of",
    "last": "dict[int, Job]",
    "weight": "1",
    "attribute": "",
    "retired": "",
    "changed": "",
    "old": "",
    "suffix": "",
    "ring": "_ring",
    "rings": "1",
    "forget": """@command
    def forget(self, client: int) -> None:
        self.last.pop(client, None)""",
    "command": "",
}

UNION = {"noted": "Job | Note | Place", "notes": "[job, Note(str(number)), Place(number)]"}
"""Some releases do not support this type."""

SAFE = {
    "an enum has another member": {"member": 'BLUE = "blue"'},
    "a dataclass has another field": {
        "field": "priority: int = 3",
        "note": "size: int = 0",
    },
    "a helper has another name": {"helper": "list_of"},
    "the first value of an attribute is another one": {"weight": "2"},
    "another attribute and command": {
        "attribute": "marks: dict[int, int]",
        "command": """@command
    def mark(self, client: int, number: int) -> int:
        self.marks[client] = self.marks.get(client, 0) + self.weight
        self.jobs.setdefault(client, []).append(Job(client, number))
        return self.marks[client]""",
    },
    "a command changes and keeps its earlier form": {
        "old": '(name="add")',
        "suffix": "_1",
        "changed": """@command(since=2)
    def add(self, client: int, number: int) -> Job:
        self.asked += 1
        self.after(3, self._ring, Job(client, -1))
        self.jobs.setdefault(client, []).append(Job(client, number))
        return Job(client, number)""",
    },
    "a command is retired": {"imports": ", Retired", "retired": 'old = Retired("forget")'},
}
"""Changes that need nothing else."""

REFUSED_TYPES = {
    "Jobs.last has another type": {"last": "dict[float, Job]"},
    "Job.number": {"number": "float"},
    "Place has other fields": {"column": "column: int = 0"},
}
"""Changes that would give servers other states, by the words with which a server refuses them."""

REFUSED = {
    "Jobs._ring changed": {"rings": "2"},
    "LIMIT changed, which Jobs.add uses": {"limit": "4"},
    "Jobs.forget is missing": {"forget": ""},
    "Jobs._ring is missing": {"ring": "_sound"},
    "Jobs.last has another type": REFUSED_TYPES["Jobs.last has another type"],
    "Job.number changed": REFUSED_TYPES["Job.number"],
    "Place.column is new, and only dataclasses": REFUSED_TYPES["Place has other fields"],
}
"""The same for a log of 0.2.0, in which changed code is refused, too."""

NUMBERS = count()


@dataclass
class Versions:
    """Versions of a class, each with more than the one before, and one that servers refuse."""

    good: list[type]
    wrong: type
    refusal: str
    """Words with which a server refuses the wrong one."""
    changes: list[list[str]]
    """What is new in each good version."""


def made(parts):
    """Returns the class with these parts. Its source can be read, as if it were in a file."""
    text = TEXT.format(**FIRST | parts)
    name = f"<version {next(NUMBERS)}>"
    linecache.cache[name] = len(text), None, text.splitlines(keepends=True), name
    module = ModuleType("jobs")
    exec(compile(text, name, "exec"), vars(module))
    return module.Jobs


def draw_versions(rnd, refused=REFUSED):
    """Draws three good versions and a wrong one."""
    waiting = rnd.sample(list(SAFE), len(SAFE))
    parts, good, changes = dict(UNION), [], []
    for _ in range(3):
        changes.append([waiting.pop() for _ in range(rnd.randint(0 if good else 1, 2))])
        for change in changes[-1]:
            parts |= SAFE[change]
        good.append(made(parts))
    refusal = rnd.choice([each for each in refused if "forget" not in each or not parts.get("retired")])
    if "_ring is" in refusal:  # which the changed command calls
        parts = {name: part for name, part in parts.items() if name not in ("changed", "old", "suffix")}
    return Versions(good, made(parts | refused[refusal]), refusal, changes)
