"""Compares a declared type with the one in the log, on which all servers have agreed.

During a deployment, a server may declare a wider type. It then stores values with a *narrowed* copy of its tree, which
reads and writes the bytes of the logged type, and raises NotAgreed for the values that only the wider type has.
"""

from copy import copy
from functools import cached_property

from paxos_rsm.objects.codec.node import NodeForm, OtherType, TypeNode
from paxos_rsm.objects.codec.scalars import LiteralNode
from paxos_rsm.objects.codec.unions import AnyNode, UnionNode


def forms_of(root: TypeNode) -> list[NodeForm]:
    """Flattens a type tree into the list that the log stores, with the root first.

    Parts are sorted by label, so the declared order of fields or union members does not affect the result.
    """
    queue, positions, forms = [root], {root: 0}, []
    for node in queue:
        parts = {} if isinstance(node, AnyNode) else dict(sorted(node.parts.items()))
        for part in parts.values():
            if positions.setdefault(part, len(queue)) == len(queue):
                queue.append(part)
        numbered = {label: positions[part] for label, part in parts.items()}
        forms.append(NodeForm(node.kind, node.name, node.is_mutable, numbered, node.details()))
    return forms


class Agreement:
    """Restricts this server's declared type to the type in the log, so that all servers can read what it stores.

    It works on copies, and never changes the declared nodes. Each pair of declared and logged node is copied once,
    which also ends the recursion for a type that contains itself.
    """

    def __init__(self, forms: list[NodeForm]) -> None:
        self.forms = forms
        self.lacking: dict[str, bool] = {}
        """What the declared type lacks, as ``Class.name``. True for an enum member, and False for a field."""
        self._copies: dict[tuple[TypeNode, int], TypeNode] = {}

    def narrowed(self, node: TypeNode, position: int = 0) -> TypeNode:
        """Returns a copy of ``node`` that reads and writes the logged type ``forms[position]``.

        Raises OtherType if the declared type cannot represent all values of the logged one.
        """
        if (node, position) in self._copies:
            return self._copies[node, position]
        form, result = self.forms[position], _without_caches(node)
        if type(result) is UnionNode and form.kind != result.kind:
            form = NodeForm(result.kind, result.name, form.is_mutable, {form.name: position}, {})
            result.is_logged = False
        elif form.kind == UnionNode.kind != node.kind:
            result = UnionNode([node])
        elif form.kind == LiteralNode.kind != node.kind:
            result = LiteralNode(node, None)
        if result.name != form.name:
            raise OtherType
        if result.kind == f"frozen {form.kind}" or form.kind == f"frozen {result.kind}":
            raise OtherType(f"{form.name} is {'no longer' if result.can_change else 'now'} frozen")
        if result.kind != form.kind:
            raise OtherType(f"{form.name} has changed from `{form.kind}` to `{result.kind}`")
        result.can_change |= form.is_mutable  # other servers may change a field that this class has retired
        result.is_logged_as_frozen = not form.is_mutable
        before = dict(self._copies), dict(self.lacking)
        self._copies[node, position] = result  # first, because it may contain itself
        try:
            result.narrow(form, self)
        except OtherType:
            self._copies, self.lacking = before  # a union may try another member
            raise
        return result


def _without_caches(node: TypeNode) -> TypeNode:
    """Returns a shallow copy of a node without its cached properties, which narrowing would make stale."""
    result = copy(node)
    for name in vars(node):
        if isinstance(getattr(type(node), name, None), cached_property):
            delattr(result, name)
    return result
