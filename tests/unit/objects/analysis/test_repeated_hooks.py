"""Hooks that change a value again are refused at the start. Each case is also run, to confirm its verdict."""

import importlib
import textwrap

import msgspec
import pytest

from paxos_rsm.objects.machine.object_machine import ObjectMachine

SOURCE = """
from dataclasses import InitVar, dataclass
from hashlib import sha256
import attrs, msgspec, pydantic
from paxos_rsm import Replicated, command

def digest(text):
    return sha256(text.encode()).hexdigest()

class Array:
    low = 0
    clip = abs

    def __bool__(self):
        raise ValueError("ambiguous, as in NumPy")

LIMITS = Array()

def scale(value):
    value.cents *= 100

{head}
    name: str = " A & b "
    other: str = ""
    cents: int = -400
    tags: tuple[str, ...] = ("B", "a")

    def prefix(self):
        self.name = "user:" + self.name

    def {hook}:
{body}

class Shop(Replicated):
    @command
    def add(self, value: Value) -> None: ...
"""
DATACLASS = "@dataclass\nclass Value:", "__post_init__(self)"
KINDS = (
    DATACLASS,
    ("@attrs.define\nclass Value:", "__attrs_post_init__(self)"),
    ("class Value(msgspec.Struct):", "__post_init__(self)"),
    ("class Value(pydantic.BaseModel):", "model_post_init(self, context)"),
)
REPEATED = (
    'object.__setattr__(self, "cents", self.cents * 100)',
    'setattr(self, "cents", -self.cents)',
    "self.cents //= 10",
    "scaled = self.cents\nscaled *= 100\nself.cents = int(scaled)",
    "if self.cents:\n    self.cents += 1",
    'if self.name is not None:\n    self.name = f"user:{self.name}"',
    'self.name = "user:%s" % self.name',
    "self.name = digest(self.name.strip())",
    'self.name = self.name.replace("&", "&amp;")',
    "self.name = self.name[1:]",
    'self.name = ":".join(["user", self.name])',
    'self.name = ":".join(("user", self.name))',
    'self.tags = (*self.tags, "new")',
    'self.tags = tuple("#" + each for each in self.tags)',
    "self.tags = tuple(reversed(self.tags))",
    'self.tags = list(self.tags)\nself.tags.append("new")',
    "self.other = self.name\nself.name = self.name.lower()",
    "self.name, self.other = self.other, self.name",
    "if isinstance(self.cents, int):\n    self.cents *= 100",
    "if cents := self.cents:\n    self.cents = cents * 100",
    'self.tags = list(self.tags)\nfor at, tag in enumerate(self.tags):\n    self.tags[at] = "#" + tag',
    'self.__dict__["cents"] = self.cents * 100',
    "self.__dict__.update(cents=self.cents * 100)",
    'for name in ("name", "other"):\n    setattr(self, name, "user:" + getattr(self, name))',
    "self.name = self.name.strip()[:2]",
    "self.prefix()",
    "scale(self)",
)
IDEMPOTENT = (
    'if self.cents > 0:\n    raise ValueError("positive")',
    "self.name = self.name.strip().lower()\nself.other = digest(self.name)",
    'self.name = " ".join(self.name.split())',
    'self.name = self.name.replace(" ", "-")\nself.name = self.name[:20]',
    'name = self.name.strip()\nname = name.upper()\nobject.__setattr__(self, "name", name)',
    "self.other = self.other or digest(self.name)",
    'if not self.name.endswith("/"):\n    self.name += "/"',
    'self.name = self.name if self.name.startswith("/") else "/" + self.name',
    "self.cents = max(0, min(abs(self.cents), 100)) % 360",
    "self.tags = tuple(sorted({each.lower() for each in self.tags}))",
    "if isinstance(self.name, bytes):\n    self.name = self.name.decode()",
    "self.cents = LIMITS.clip(len(self.name))\nself.cents = max(self.cents, LIMITS.low)",
    "v0 = len(self.name)\n" + "".join(f"v{n + 1} = v{n} & v{n}\n" for n in range(300)) + "self.cents = v300",
    'for name in ("name", "other"):\n    setattr(self, name, getattr(self, name).strip())',
    "if self.name > self.other:\n    self.name, self.other = self.other, self.name",
)


@pytest.fixture
def load(tmp_path, monkeypatch):
    def load(body, kind=DATACLASS):
        source = SOURCE.format(head=kind[0], hook=kind[1], body=textwrap.indent(body, 8 * " "))
        (tmp_path / f"{tmp_path.name}.py").write_text(source)
        monkeypatch.syspath_prepend(tmp_path)
        module = importlib.import_module(tmp_path.name)
        return module.Value, ObjectMachine(module.Shop()).objections

    return load


def changes_again(cls):
    once = msgspec.json.encode(cls())
    return msgspec.json.encode(msgspec.json.decode(once, type=cls)) != once


@pytest.mark.parametrize("body", REPEATED)
def test_a_hook_that_changes_a_value_again_is_refused(load, body):
    cls, objections = load(body)
    assert changes_again(cls)
    assert objections
    assert all("classmethod" in each and ".py:" in each for each in objections)


@pytest.mark.parametrize("body", IDEMPOTENT, ids=lambda body: body[:50])
def test_validation_and_normalization_are_accepted(load, body):
    cls, objections = load(body)
    assert not changes_again(cls)
    assert objections == []


@pytest.mark.parametrize("kind", KINDS[1:], ids=["attrs", "msgspec", "pydantic"])
def test_the_hooks_of_other_libraries_are_checked(load, kind):
    (objection,) = load("self.cents *= 100", kind)[1]
    assert "cents" in objection


def test_an_init_var_is_refused(load):
    kind = f'{DATACLASS[0]}\n    password: InitVar[str] = ""', "__post_init__(self, password)"
    (objection,) = load("self.other = digest(password)", kind)[1]
    assert "InitVar" in objection


def test_a_line_can_be_marked_as_safe(load):
    assert load("self.name = digest(self.name)  # paxos_rsm: ignore")[1] == []
