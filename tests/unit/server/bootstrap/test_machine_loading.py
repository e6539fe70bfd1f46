"""Loading the state machine that the command line names."""

import sys

import pytest

from examples.counter import Counter
from examples.inventory import Inventory
from paxos_rsm.errors import ConfigError
from paxos_rsm.server.bootstrap.machine_loading import check_machine, load_machine, load_store

GOOD = """
from paxos_rsm.machines.base import Position, SimpleMachine

class Counter(SimpleMachine):
    def __init__(self): self.total = 0
    def apply(self, command: bytes, at: Position) -> bytes: return b"ok"
    def query(self, request: bytes) -> bytes: return b""
    def dump(self) -> bytes: return b""
    def load(self, state: bytes) -> None: pass

class Wants(Counter):
    def __init__(self, something): pass

class Raises(Counter):
    def __init__(self): raise OSError("no such file")

class Async(Counter):
    async def apply(self, command, at): return b""

class Half:
    def apply(self, command, at): return b""

counter = Counter()
"""


@pytest.fixture
def here(tmp_path, monkeypatch):
    """A working directory with a user's modules."""
    (tmp_path / "my_machine.py").write_text(GOOD)
    (tmp_path / "my_broken.py").write_text("1 / 0\n")
    (tmp_path / "my_needy.py").write_text("import not_installed_at_all\n")
    (tmp_path / "my_package").mkdir()
    (tmp_path / "my_package" / "inner.py").write_text(GOOD)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [each for each in sys.path if each])
    before = set(sys.modules)
    yield tmp_path
    for name in set(sys.modules) - before:
        del sys.modules[name]


def test_a_machine_is_found_in_the_working_directory(here):
    for name in ("my_machine:Counter", "my_package.inner:Counter"):
        machine = load_machine(name)
        assert type(machine).__name__ == "Counter"
        assert load_machine(name) is not machine


def test_each_loading_error_is_explained(here):
    for name, words in (
        ("no_such:Counter", ["no module 'no_such'", "working directory", "PYTHONPATH"]),
        ("my_package.no_such:Counter", ["no module 'my_package.no_such'"]),
        ("my_machine:Count", ["my_machine has no 'Count'", "there are Async, Counter, Half, Raises, Wants"]),
        ("my_machine:counter", ["counter is a Counter, not a class"]),
        ("my_machine:Wants", ["Wants() raised TypeError", "without arguments"]),
        ("my_machine:Raises", ["Raises() raised OSError: no such file$"]),
        ("my_machine:Half", ["Half has no query, snapshot, restore, digest", "Replicated", "SimpleMachine"]),
        ("my_machine:Async", ["async def"]),
        ("my_broken:Counter", ["importing my_broken raised ZeroDivisionError: division by zero"]),
        ("my_needy:Counter", ["my_needy needs 'not_installed_at_all'"]),
    ):
        with pytest.raises(ConfigError) as raised:
            load_machine(name)
        said = f"{raised.value}$"  # "$" lets a case match the end of the message
        assert [word for word in (f"--machine {name}", *words) if word not in said] == []


def test_a_machine_passed_as_an_object_is_checked_too():
    for wrong, words in (
        (3, "the machine is no state machine: int has no apply, query"),
        (object, "no state"),
        (Counter, "instance"),
        (Inventory, "instance"),
    ):
        with pytest.raises(ConfigError, match=words):
            check_machine(wrong, "the machine")


def test_objects_are_created_by_name():
    objects = load_store({"shop": "examples.inventory:Inventory"}).objects
    assert type(objects["shop"].object).__name__ == "Inventory"
    assert type(objects["shop"]).__qualname__ == "Inventory", "messages and backups name the user's class"
    with pytest.raises(
        ConfigError, match=r"examples.counter:Counter is not derived from paxos_rsm.objects.Replicated"
    ):
        load_store({"total": "examples.counter:Counter"})


def test_the_missing_extra_is_named(here, monkeypatch):
    for name in [each for each in sys.modules if each.startswith(("paxos_rsm.objects", "my_hall"))]:
        monkeypatch.delitem(sys.modules, name)
    monkeypatch.setitem(sys.modules, "msgspec", None)
    (here / "my_hall.py").write_text(
        "from paxos_rsm.objects import Replicated\nclass Hall(Replicated): ...\n"
    )
    with pytest.raises(ConfigError, match=r"needs 'msgspec'.*pip install 'paxos-rsm\[objects\]'"):
        load_store({"hall": "my_hall:Hall"})


def test_an_attribute_that_hides_a_required_method_is_named():
    machine = Counter()
    machine.digest = []
    with pytest.raises(ConfigError, match="attribute digest hides"):
        check_machine(machine, "the machine")
