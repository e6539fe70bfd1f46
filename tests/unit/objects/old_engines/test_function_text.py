"""The text of a function depends on what it does, and on nothing else."""

import linecache
from functools import cache, partial
from itertools import count
from types import ModuleType

import pytest

from paxos_rsm.objects.machine.replay.function_text import FunctionTexts

NUMBERS = count()
SHOP = '''
import math
LIMIT = 5
PRICES = {"bolt": 3}

def price(item):
    """Returns the price."""
    return PRICES[item]

class Base:
    FEE = 1

    def total(self, item: str) -> int:
        return price(item) + self.FEE

class Shop(Base):
    def total(self, item: str) -> int:
        # a comment
        return min(super().total(item), LIMIT, self.most())

    def most(self):
        return math.floor(9.5) + (lambda: LIMIT)()
'''


def hash_of(text, *, has_source=True):
    """Returns the hash of ``Shop.total`` in a module with this text."""
    name = f"<shop {next(NUMBERS)}>"
    if has_source:
        linecache.cache[name] = len(text), None, text.splitlines(keepends=True), name
    module = ModuleType("shop")
    exec(compile(text, name, "exec"), vars(module))
    return FunctionTexts(module.Shop, (), lambda cls: cls.__name__).hash_of(module.Shop.total)


@pytest.mark.parametrize("has_source", [True, False])
@pytest.mark.parametrize(
    ("before", "after", "is_same"),
    [
        ("# a comment", "# another one", True),
        ("Returns the price", "Tells the price", True),
        ("item: str", "item: bytes", True),
        ("price(", "cost(", True),
        ("LIMIT", "MAXIMUM", True),
        ("most", "top", True),
        ("LIMIT = 5", "LIMIT = 6", False),
        ('"bolt": 3', '"bolt": 4', False),
        ("FEE = 1", "FEE = 2", False),
        ("PRICES[item]", "PRICES[item] * 2", False),
        ("9.5", "8.5", False),
        ("math.floor", "math.ceil", False),
        ("min(", "max(", False),
        ("(lambda: LIMIT)()", "(lambda: 5)()", False),
    ],
)
def test_the_hash_changes_with_behaviour_but_not_with_names_or_comments(before, after, is_same, has_source):
    changed = SHOP.replace(before, after)
    assert changed != SHOP
    assert (hash_of(SHOP, has_source=has_source) == hash_of(changed, has_source=has_source)) is is_same


def test_mutually_recursive_functions_have_a_stable_hash():
    both = SHOP.replace("return math", "return 3 if self is None else self.total('x') or math")
    assert hash_of(both) == hash_of(both) != hash_of(SHOP)


def test_bytecode_is_hashed_if_the_file_has_changed_since_the_import():
    text = hash_of(SHOP)
    name = f"<shop {next(NUMBERS)}>"
    module = ModuleType("shop")
    exec(compile(SHOP, name, "exec"), vars(module))
    other = SHOP.replace("LIMIT,", "9,")
    linecache.cache[name] = len(other), None, other.splitlines(keepends=True), name
    found = FunctionTexts(module.Shop, (), lambda cls: cls.__name__).hash_of(module.Shop.total)
    assert text.startswith(":")  # a hash of source has no label before the colon
    assert found.startswith("bytecode of Python 3.")


def test_a_cached_function_hashes_like_the_function_and_a_partial_has_a_hash():
    module = ModuleType("shop")
    exec(SHOP, vars(module))
    texts = FunctionTexts(module.Shop, (), lambda cls: cls.__name__)
    assert texts.hash_of(cache(module.price)) == texts.hash_of(module.price)
    assert texts.hash_of(partial(module.price, "bolt"))
