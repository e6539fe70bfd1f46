"""The lists are the same as if keys were moved one by one."""

import random
from itertools import product

from sortedcontainers import SortedList

from paxos_rsm.store.machine.sorted_keys import REBUILD, move_all

ALL = [b"%04d" % number for number in range(3 * REBUILD)]


def test_keys_move_and_come_back():
    others = [], [b"0001+"], [key + b"+" for key in ALL]
    for count, are_side_by_side, there in product((1, 2, 10, len(ALL) - 1, len(ALL)), (True, False), others):
        start = random.Random(count).randint(0, len(ALL) - count)
        some = ALL[start : start + count] if are_side_by_side else sorted(random.Random(1).sample(ALL, count))
        source, target = move_all(some, SortedList(ALL), SortedList(there))
        assert list(source) == [key for key in ALL if key not in some]
        assert list(target) == sorted(there + some)
        target, source = move_all(some, target, source)
        assert (list(source), list(target)) == (ALL, there)
