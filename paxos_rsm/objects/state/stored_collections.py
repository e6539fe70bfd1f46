"""Notices changes of a collection after a command has stored it. The state has a copy, so they would be lost."""

import logging
from collections import deque
from collections.abc import Mapping
from typing import Any

from paxos_rsm.objects.codec.in_place import IN_PLACE
from paxos_rsm.objects.state.safe_messages import safe_to_log

PLAIN = (list, dict, set, deque, *IN_PLACE.values())
REMEDY = "Store it when it is complete, or change the one in the state"

log = logging.getLogger(__name__)


class StoredCollections:
    """The original collections that the running command has stored in the state."""

    def __init__(self) -> None:
        self._stored: dict[int, tuple[str, Any, Any]] = {}
        """The name of the attribute, the collection, and its elements when it was stored, by id."""

    def __bool__(self) -> bool:
        return bool(self._stored)

    def add(self, name: str, collection: Any) -> None:
        self._stored[id(collection)] = name, collection, _elements(collection)

    def by_id(self) -> dict[int, Any]:
        return {key: collection for key, (_, collection, _) in self._stored.items()}

    def forget(self, collection_id: int) -> None:
        self._stored.pop(collection_id, None)

    def check(self) -> None:
        """Forgets all collections. Raises TypeError if one of them was changed after it was stored."""
        stored, self._stored = self._stored, {}
        for name, collection, elements in stored.values():
            if _elements(collection) != elements:
                problem = f"{name}: a {type(collection).__name__} was changed after it was stored"
                raise safe_to_log(TypeError(f"{problem}. The state has a copy without the change. {REMEDY}"))

    def log_changes(self) -> None:
        """Like :meth:`check`, but only logs, because servers of an earlier release have accepted the command."""
        try:
            self.check()
        except TypeError as error:
            log.error("%s", error)


def _elements(collection: Any) -> Any:
    return list(collection.items()) if isinstance(collection, Mapping) else collection.copy()
