"""Notices changes of a collection after a command has stored it. The state has a copy, so they would be lost."""

import logging
from collections import deque
from collections.abc import Mapping
from typing import Any

from paxos_rsm.objects.state.advice import advice

PLAIN = (list, dict, set, deque)

log = logging.getLogger(__name__)


class Given:
    """The collections that the running command has stored. The journal treats it as a container (see ``Kept``)."""

    seen = 0
    content: Any = None

    def __init__(self) -> None:
        self._stored: dict[int, tuple[str, Any, Any]] = {}
        """The name of the attribute, the collection, and its elements when it was stored, by id."""

    def __bool__(self) -> bool:
        return bool(self._stored)

    def add(self, name: str, collection: Any) -> None:
        self._stored[id(collection)] = name, collection, _elements(collection)

    def collections(self) -> dict[int, Any]:
        """Returns the collections by id."""
        return {number: stored[1] for number, stored in self._stored.items()}

    def forget(self, number: int) -> None:
        self._stored.pop(number, None)

    def clear(self) -> None:
        self._stored.clear()

    def check(self) -> None:
        """Raises TypeError if a collection was changed since it was stored."""
        stored, self._stored = self._stored, {}
        for name, collection, elements in stored.values():
            if _elements(collection) != elements:
                raise advice(
                    TypeError(
                        f"{name}: a {type(collection).__name__} was changed after it was stored. The state has a copy "
                        "without the change. Store it when it is complete, or change the one in the state"
                    )
                )

    def settle(self) -> None:
        """Logs such a change, for commands that servers with an earlier version of this package have executed, too."""
        try:
            self.check()
        except TypeError as error:
            log.error("%s", error)


def _elements(collection: Any) -> Any:
    return list(collection.items()) if isinstance(collection, Mapping) else collection.copy()
