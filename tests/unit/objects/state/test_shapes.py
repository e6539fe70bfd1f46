"""What the state may contain, and that a stored value is the one that a snapshot gives back."""

from collections import deque
from dataclasses import dataclass, field

from paxos_rsm.objects.state.journal import Journal
from paxos_rsm.objects.state.shapes import encoder_of, pieces
from tests.support.raised import raised
from tests.unit.objects.codec.drawn_types import T
from tests.unit.objects.places import shape_of


@dataclass
class Loose:
    number: int


@dataclass(frozen=True)
class Firm:
    number: int
    next: "Firm | None" = None
    tags: frozenset[str] = field(default_factory=frozenset)


@dataclass(frozen=True)
class Seat:
    owners: set[str]


def test_a_value_is_converted_to_its_declared_type_when_it_is_stored():
    firm = Firm(1, Firm(2))
    for annotation, original, stored in (
        (float, 1, 1.0),
        (tuple[int, ...], [1, 2], (1, 2)),
        (Firm, firm, firm),
    ):
        value = shape_of(annotation, "Shop.x").store(original, Journal())
        assert (value, type(value)) == (stored, type(stored))


def test_a_value_of_another_type_is_refused():
    for annotation, value, reason in (
        (int, "1", "Expected `int`, got `str`"),
        (int, 2**64, ""),
        (str, "\ud800", "surrogates"),
        (Firm, Firm("1"), "Expected `int`, got `str` - at `$.number`"),
        (dict[str, int], [1], "expected a dict, got list"),
        (list[str], "abc", "expected elements, got str"),
        (dict[str, int], {"a": None}, "Expected `int`, got `None`"),
    ):
        refusal = raised(TypeError, shape_of(annotation, "Shop.x").store, value, Journal())
        assert refusal.startswith("Shop.x: "), value
        assert reason in refusal


def test_a_key_that_could_change_and_an_unknown_type_are_refused():
    for annotation, reason in (
        (set[Loose], "Shop.x: a Loose can change"),
        (dict[tuple[list[int], int], str], "Shop.x: list is not supported here"),
        (complex, "Shop.x: complex is not supported"),
        (dict[T, int], "Shop.x: dict does not say what it contains; write, for example, dict[str, int]"),
        (deque[T], "Shop.x: deque does not say what it contains; write, for example, deque[str]"),
        (dict[Seat, str], "Seat.owners: set is not supported here"),
    ):
        assert raised(TypeError, shape_of, annotation, "Shop.x").startswith(reason), annotation


def test_equal_sets_are_encoded_as_equal_bytes():
    shape = shape_of(dict[str, list[frozenset[str]]], "x")
    found = set()
    for tags in ("abcdef", "fedcba", "cafebd"):
        journal = Journal()
        value = shape.store({"k": [frozenset(tags)]}, journal)
        view = journal.view({"x": value})
        found.add((journal.checksum, *map(encoder_of(view), pieces(value, view))))
    assert len(found) == 1
