"""Pins what the write checks of format 4 see, and the order of its sets, on every version of Python.

A case may be added. None may change, because old logs depend on it.
"""

import pytest

from tests.support.idioms import ABORT, HARMLESS, MISSED, WRITES, IdiomMember, listed, service_of

WORDS = "set('hgfedcba')"
ORDERS = {
    f"[each for each in {WORDS}]": "abcdefgh",
    f"list({WORDS})": "abcdefgh",
    f"[*{WORDS}]": "abcdefgh",
    f"tuple(frozenset({WORDS}))": "abcdefgh",
    f"''.join({WORDS})": "abcdefgh",
    f"dict.fromkeys({WORDS})": "abcdefgh",
    f"deque({WORDS})": "abcdefgh",
    f"Counter({WORDS})": "abcdefgh",
    f"map(str.upper, {WORDS})": "ABCDEFGH",
    f"itertools.chain({WORDS}, 'z')": "abcdefghz",
    f"itertools.islice({WORDS}, 3)": "abc",
    f"sorted({WORDS}, key=len)": "abcdefgh",
    f"min({WORDS}, key=len)": "a",
    f"next(iter({WORDS}))": "a",
    f"Note(tags={WORDS}).tags": "abcdefgh",
    f"Note().parts.add(tags={WORDS}).tags": "abcdefgh",
    f"[pool.pop() for pool in [{WORDS}] for _ in range(3)]": "abc",
    "f'{set(\"cba\")}'": "{'a', 'b', 'c'}",
    "str(frozenset('ba'))": "frozenset({'a', 'b'})",
    "'%s' % set('cba')": "{'a', 'b', 'c'}",
    "'{x}'.format(x=set('cba'))": "{'a', 'b', 'c'}",
    "repr([*{16, 8, 1, -3}])": "[-3, 1, 8, 16]",
    "repr([*{'a', 2.5, None, (2, 'a'), (1,), b'z', 1, frozenset()}])": (
        "[None, 1, 2.5, 'a', b'z', (1,), (2, 'a'), frozenset()]"
    ),
    "[each.name for each in set(Color)]": "BLUERED",
    "[each.name for each in {Seat(10, 'a'), Seat(9, 'c'), Seat(9, 'b')}]": "bca",
    "[str(each.int) for each in {UUID(int=8), UUID(int=1), UUID(int=16)}]": "1816",
    "repr([*set(range(0, -800, -8))][:2] + [*set(range(0, -8000, -8))][:2])": "[-792, -784, -7992, -7984]",
}
STATEMENTS = {
    f"found = []\nfor each in {WORDS}: found.append(each)": "abcdefgh",
    f"found = []; found += {WORDS}": "abcdefgh",
    f"found = []; found.extend({WORDS})": "abcdefgh",
    f"found = []; found[:] = {WORDS}": "abcdefgh",
    f"first, *found = {WORDS}": "bcdefgh",
    f"def each():\n    yield from {WORDS}\nfound = each()": "abcdefgh",
    f"found = Note().tags; found.extend({WORDS})": "abcdefgh",
    "pool = set('dcb'); found = [pool.pop()]; pool.add('a')\nwhile pool: found.append(pool.pop())": "bcda",
}


def outcomes(folder, idioms):
    """Returns for each idiom whether it changes the state, whether its abort does, and whether that is undone."""
    cls = service_of(folder, [each + ending for each in idioms for ending in ("", f"\n{ABORT}")])
    found = {}
    for number, idiom in enumerate(idioms):
        succeeding, aborting = IdiomMember(cls), IdiomMember(cls)
        before = aborting.machine.dump()
        assert (succeeding.do(2 * number), aborting.do(2 * number + 1)) == ("None", "ABORTED"), idiom
        found[idiom] = succeeding.machine.dump() != before, aborting.machine.dump() != before, aborting.undos
    return found


@pytest.mark.parametrize(
    ("idioms", "expected"),
    [(WRITES, (True, False, 1)), (HARMLESS, (False, False, 0)), (MISSED, (True, True, 0))],
    ids=["writes", "harmless", "missed"],
)
def test_the_checks_see_what_format_4_has_seen(tmp_path, idioms, expected):
    assert outcomes(tmp_path, listed(idioms)) == dict.fromkeys(listed(idioms), expected)


def test_commands_and_queries_see_sets_in_the_order_of_format_4(tmp_path):
    cases = {f"found = {expression}": text for expression, text in ORDERS.items()} | STATEMENTS
    member = IdiomMember(service_of(tmp_path, [f"{each}\nreturn ''.join(found)" for each in cases]))
    assert {each: member.do(number) for number, each in enumerate(cases)} == cases
    assert {each: member.ask(number) for number, each in enumerate(cases)} == cases
