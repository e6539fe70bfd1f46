"""Finds the ranges that contain a key, in logarithmic time for each one found.

The tree is a treap: a search tree by range, and a heap by the hash of the range, which keeps it balanced. Each node
knows the highest end in its subtree, so a search skips subtrees that end before the key. The tree's shape differs
between processes, but results do not. None is the empty tree, and functions that change a tree return its new root.
"""

from typing import Generic, Self, TypeAlias, TypeVar

from paxos_rsm.store.key_ranges import ALL_FROM

V = TypeVar("V")


class Interval(Generic[V]):
    """A range with its value, and the root of a subtree. Ends are pairs, so that an open end sorts after every key."""

    __slots__ = ("bounds", "end", "highest_end", "left", "priority", "right", "value")

    def __init__(self, key: bytes, range_end: bytes, value: V) -> None:
        self.bounds = key, range_end
        self.end = self.highest_end = range_end == ALL_FROM, range_end
        self.priority = hash(self.bounds)
        self.value = value
        self.left: Tree[V] = None
        self.right: Tree[V] = None

    def link(self, left: "Tree[V]", right: "Tree[V]") -> Self:
        """Replaces both subtrees."""
        self.left, self.right, end = left, right, self.end
        self.highest_end = max(end, left.highest_end if left else end, right.highest_end if right else end)
        return self


Tree: TypeAlias = Interval[V] | None


def insert(tree: Tree[V], new: Interval[V]) -> Interval[V]:
    """Adds a range, which must not be in the tree. It rotates upward past nodes with a lower priority."""
    if tree is None:
        return new
    if new.bounds < tree.bounds:
        child = insert(tree.left, new)
        if child.priority > tree.priority:
            return child.link(child.left, tree.link(child.right, tree.right))
        return tree.link(child, tree.right)
    child = insert(tree.right, new)
    if child.priority > tree.priority:
        return child.link(tree.link(tree.left, child.left), child.right)
    return tree.link(tree.left, child)


def remove(tree: Tree[V], bounds: tuple[bytes, bytes]) -> Tree[V]:
    if tree is None:
        raise KeyError(bounds)
    if bounds < tree.bounds:
        return tree.link(remove(tree.left, bounds), tree.right)
    if bounds > tree.bounds:
        return tree.link(tree.left, remove(tree.right, bounds))
    return _join(tree.left, tree.right)


def _join(low: Tree[V], high: Tree[V]) -> Tree[V]:
    if low is None or high is None:
        return low or high
    if low.priority > high.priority:
        return low.link(low.left, _join(low.right, high))
    return high.link(_join(low, high.left), high.right)


def collect(tree: Tree[V], key: bytes, found: list[V]) -> None:
    """Appends the values of the ranges that contain ``key``, in the order of the ranges."""
    point = False, key
    while tree is not None and point < tree.highest_end:
        if key < tree.bounds[0]:
            tree = tree.left
            continue
        collect(tree.left, key, found)
        if point < tree.end:
            found.append(tree.value)
        tree = tree.right
