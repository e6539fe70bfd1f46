"""An instance from a dump, without its class."""

from typing import Any

from paxos_rsm.services.state.declared.document import TAG, Node, json_text


class SavedRecord(dict[str, Any]):
    """The fields of an instance, and the name of its class under ``"$"``. Migrations get these.

    It has a hash, because the instance may be a key or a member of a set. The hash never changes, so a migration may
    edit a key in place. That of an immutable instance comes from its saved content, so that an equal one finds it.
    """

    __slots__ = ("_is_immutable", "node")

    def __init__(self, node: Node, is_immutable: bool) -> None:
        self[TAG] = node[TAG]
        self.node = node
        """What the dump had. It never changes."""
        self._is_immutable = is_immutable

    def __hash__(self) -> int:  # type: ignore[override]
        if self._is_immutable:
            return hash(json_text(self.node))
        return object.__hash__(self)
