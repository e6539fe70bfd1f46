"""Random graphs of objects go through `dev`'s printer, `state --show` and `state --diff`, at a linear cost."""

# ruff: noqa: RUF012

import cProfile
import pstats
import re
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest

from paxos_rsm.cli.dev.calls import DevCallKind
from paxos_rsm.cli.dev.checks import CallChecks
from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.machines.user_code.states.compare import differences
from paxos_rsm.machines.user_code.states.dump_text import change_lines
from paxos_rsm.machines.user_code.states.dumps import compare_dumps
from paxos_rsm.machines.user_code.states.expressions import evaluate
from paxos_rsm.machines.user_code.states.outline import state_of
from paxos_rsm.machines.user_code.states.show import lines_of_state, lines_of_values
from tests.support.declared_states import stubs

SMALL = 100
FACTOR = 4
GROWTH_MAX = 7
"""Linear work grows by about FACTOR, and quadratic work by its square."""


@dataclass(eq=False)
class Person:
    name: str
    links: list[Any] = field(default_factory=list)


class Club(ServiceMachine, stubs.DepotServicer):
    state_classes = [Person]
    people: Any = None

    def Put(self, request, context):
        return request

    def Look(self, request, context):
        return request


NEIGHBOURS = {
    "chain": lambda rng, number, size: [(number + 1) % size],
    "ladder": lambda rng, number, size: [(number + step) % size for step in (1, 1, 2)],
    "hub": lambda rng, number, size: [0] if number else range(size),
    "web": lambda rng, number, size: [(number + 1) % size, *rng.sample(range(size), 2)],
}
HOLDERS = [
    lambda person: person,
    lambda person: [person],
    lambda person: (1, (person,)),
    lambda person: {"friend": person},
    lambda person: {7: person},
    lambda person: {person: 7},
]


def random_club(shape, seed, size):
    rng = Random(seed)
    people = [Person(f"<person {number}>") for number in range(size)]
    for number, person in enumerate(people):
        for other in NEIGHBOURS[shape](rng, number, size):
            person.links.append(rng.choice(HOLDERS)(people[other]))
    club = Club()
    club.people = people if seed % 2 else people[0]
    return club, people


def names_in(lines):
    return re.findall(r"<person \d+>", "\n".join(lines))


def show_all(club, people):
    lines = lines_of_state(state_of(club))
    assert sorted(names_in(lines)) == sorted(person.name for person in people)
    return lines


def show_expression(club, people):
    lines = lines_of_values(evaluate("self.people", club))
    assert sorted(names_in(lines)) == sorted(person.name for person in people)
    return lines


def show_text(club, people):
    lines = lines_of_state(state_of(club), containing=people[-1].name)
    assert names_in(lines).count(people[-1].name) == 1
    return lines


def print_in_dev(club, people):
    checks = CallChecks(club)
    before = checks.before_call()
    people[-1].name = "renamed"
    (line,) = checks.after_call(DevCallKind.COMMAND, before, None)
    assert line.endswith(f"'<person {len(people) - 1}>' -> 'renamed'")
    return [line]


def print_new_links_in_dev(club, people):
    before = state_of(club)
    for person in people:
        person.links.reverse()
    people[0].links.insert(0, people[len(people) // 2])
    lines = list(differences(before, state_of(club)))
    assert lines
    return lines


def diff(club, people):
    before = club.dump()
    people[-1].name = "renamed"
    (line,) = change_lines(compare_dumps(before, club.dump()), 100)
    assert line.endswith(f'"<person {len(people) - 1}>" -> "renamed"')
    return [line]


def diff_new_links(club, people):
    before = club.dump()
    people[0].links.insert(0, people[len(people) // 2])
    changes = compare_dumps(before, club.dump())
    lines = change_lines(changes, len(changes))
    assert not any("not JSON" in line for line in lines)
    return lines


def calls_and_characters(tool, club, people):
    with cProfile.Profile() as profile:
        lines = tool(club, people)
    return pstats.Stats(profile).total_calls, sum(map(len, lines))


@pytest.mark.slow
@pytest.mark.parametrize(
    "tool", [show_all, show_expression, show_text, print_in_dev, print_new_links_in_dev, diff, diff_new_links]
)
@pytest.mark.parametrize("shape", NEIGHBOURS)
@pytest.mark.parametrize("seed", range(2))
def test_the_answer_is_right_and_its_cost_is_linear(tool, shape, seed):
    small_calls, _ = calls_and_characters(tool, *random_club(shape, seed, SMALL))
    large_calls, characters = calls_and_characters(tool, *random_club(shape, seed, SMALL * FACTOR))
    assert large_calls < GROWTH_MAX * small_calls
    assert characters < 3000 * SMALL * FACTOR
