"""Which code the methods of a class may run."""

import sys
from dataclasses import dataclass
from functools import wraps
from types import ModuleType

import paxos_rsm.recipes
from paxos_rsm.objects import Leased, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.leasing import END
from paxos_rsm.objects.machine.replay.used_code import used_code
from tests.unit.objects.places import lenient


def quietly(function):
    @wraps(function)
    def run(*arguments):
        try:
            return function(*arguments)
        except Exception:
            return None

    return run


def parsed(text):
    try:
        return int(text)
    except Exception:
        return 0


PARSERS = {"number": parsed}


class Parser:
    def parse(self, text):
        return parsed(text)


class Quiet:
    def __enter__(self): ...

    def __exit__(self, *_):
        return True


@dataclass(frozen=True)
class Line:
    text: str

    @property
    def number(self):
        return parsed(self.text)


class Reader(Replicated):
    lines: list[Line]

    @command
    def harmless(self, text: str) -> Leased:
        self.lines.append(Line(text))
        return self.lease(1, self.harmless, text)

    @command
    def by_helper(self) -> int:
        return self._first()

    def _first(self):
        return parsed(self.lines[0].text)

    @command
    def by_value(self) -> int:
        return self.lines[0].number

    @command
    def by_table(self) -> int:
        return PARSERS["number"]("1")

    @command
    def by_class(self) -> int:
        return Parser().parse("1")

    @command
    def by_context_manager(self) -> None:
        with Quiet():
            int("1")

    @command
    def by_command(self) -> int:
        return self.by_table()

    @command
    @quietly
    def by_decorator(self) -> None: ...


def test_a_broad_except_clause_is_found_however_a_command_reaches_it():
    """All commands but ``harmless`` can swallow any exception. END, which ends a lease, may call any of them."""
    definition = definition_of(Reader)
    assert used_code(definition).catching == definition.methods.keys() - {"harmless"} | {END}


def test_a_broad_except_clause_in_a_helper_module_is_found(monkeypatch):
    helpers = ModuleType("shop_helpers")
    monkeypatch.setitem(sys.modules, helpers.__name__, helpers)
    exec("def safely(f):\n    try: return f()\n    except Exception: pass", vars(helpers))

    class Shop(Replicated):
        @command
        def buy(self) -> None:
            helpers.safely(int)

    assert "buy" in used_code(definition_of(Shop)).catching


def test_the_recipes_have_no_broad_except_clauses_and_no_caches():
    class Jobs(paxos_rsm.recipes.Queue[str]): ...

    for cls in (Jobs, paxos_rsm.recipes.Counter, paxos_rsm.recipes.Semaphore, paxos_rsm.recipes.Schedule):
        assert not used_code(definition_of(cls)).catching
        assert not lenient(cls).stored.caches.exist
