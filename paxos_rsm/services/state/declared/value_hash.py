"""Hashes the values of a dump. Two states whose hashes differ are certainly unequal.

The bytes of a dump also show the order of each dict, and which objects are shared. Correct members can differ in both.
So the hash of a container depends only on the hashes of its items, however they are reached:

1. A walk hashes each container that has no reference inside it. It leaves the others *open*.
2. Open containers are hashed after their items. That needs no recursion, so a chain may have any length.
3. Those that remain lead into a cycle. Each gets a hash of its surroundings, up to a fixed depth. The result covers the
   set of these hashes, which does not change if a shared object is replaced by copies.
"""

from contextlib import suppress
from graphlib import CycleError, TopologicalSorter
from hashlib import blake2b
from typing import Any, TypeAlias

from paxos_rsm.services.state.declared.document import ID, REF, TAG, Node, decode_document

CYCLE_LEVELS = 4
"""Levels of items that the hash of a container in a cycle covers. The entry of a dict can take two."""
_UNORDERED = frozenset({"dict", "defaultdict", "Counter", "set", "frozenset"})

_Item: TypeAlias = "str | int | _OpenContainer"
"""The text of a scalar or of a hash, the number of a referenced object, or a container that has no hash yet."""


class _OpenContainer:
    def __init__(self, label: str, items: list[_Item], is_ordered: bool) -> None:
        self.label = label
        self.items = items
        self.is_ordered = is_ordered
        self.text = "cycle"
        """Its hash, once that is known."""

    def hash_of_items(self) -> str:
        """The references must have been resolved."""
        texts = [each.text if isinstance(each, _OpenContainer) else str(each) for each in self.items]
        return _hashed(self.label, texts, self.is_ordered)


def hash_of_values(dump: bytes) -> bytes:
    """Returns 16 bytes for the dump of a declared state."""
    document = decode_document(dump)
    walk = _ValueWalk()
    state = walk.item_of(document.state)
    for each in document.objects:
        walk.item_of(each)
    cycle_hashes = _hash_open(walk.resolved())
    text = state.text if isinstance(state, _OpenContainer) else str(state)
    return bytes.fromhex(_hashed(text, list(cycle_hashes), is_ordered=False)[1:])


class _ValueWalk:
    """Step 1, for one document."""

    def __init__(self) -> None:
        self._numbered: dict[int, _Item] = {}
        self._open: list[_OpenContainer] = []

    def item_of(self, node: Any) -> _Item:
        if type(node) is list:
            return self._container("list", node, is_ordered=True)
        if type(node) is not dict:
            return ascii(node)
        if REF in node:
            return int(node[REF])
        item = self._content_of(node)
        if ID in node:
            self._numbered[node[ID]] = item
        return item

    def _content_of(self, node: Node) -> _Item:
        tag = node.get(TAG)
        if tag == "list" or (tag == "dict" and type(node["value"]) is dict):
            return self.item_of(node["value"])  # it has a tag only because it has a number
        if tag == "float":
            return str(node["value"])  # the bits of a NaN depend on the CPU
        if tag in _UNORDERED and type(node["value"]) is list:
            return self._container(f"{tag} {node.get('factory')}", node["value"], is_ordered=False)
        if tag == "OrderedDict" and type(node["value"]) is dict:
            entries = node["value"]
            return self._container(f"{tag} {list(entries)!a}", list(entries.values()), is_ordered=True)
        names = sorted(node.keys() - {ID})
        return self._container(ascii(names), [node[name] for name in names], is_ordered=True)

    def _container(self, label: str, nodes: list[Any], *, is_ordered: bool) -> _Item:
        items: list[Any] = list(map(self.item_of, nodes))
        if set(map(type, items)) <= {str}:
            return _hashed(label, items, is_ordered)
        container = _OpenContainer(label, items, is_ordered)
        self._open.append(container)
        return container

    def resolved(self) -> list[_OpenContainer]:
        """Returns the open containers, with each reference replaced by its object."""
        for container in self._open:
            container.items = [
                self._numbered[each] if type(each) is int else each for each in container.items
            ]
        return self._open


def _hash_open(containers: list[_OpenContainer]) -> set[str]:
    """Steps 2 and 3. Returns the hashes of the containers that lead into a cycle."""
    order = TopologicalSorter[_OpenContainer]()
    for container in containers:
        order.add(container, *(each for each in container.items if isinstance(each, _OpenContainer)))
    with suppress(CycleError):  # it still gives all that lead into none
        order.prepare()
    remaining = set(containers)
    while ready := order.get_ready():
        for container in ready:
            container.text = container.hash_of_items()
        order.done(*ready)
        remaining.difference_update(ready)

    for _ in range(CYCLE_LEVELS):
        texts = {container: container.hash_of_items() for container in remaining}
        for container, text in texts.items():
            container.text = text
    return {container.text for container in remaining}


def _hashed(label: str, texts: list[str], is_ordered: bool) -> str:
    """No text has a line break, and only a hash begins with ``#``."""
    lines = "\n".join(texts if is_ordered else sorted(texts))
    return "#" + blake2b(f"{label}\n{lines}".encode(), digest_size=16).hexdigest()
