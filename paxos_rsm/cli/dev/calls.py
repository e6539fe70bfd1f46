"""Describes a new call of the user's code, which ``paxos-rsm dev`` checks and prints."""

from enum import Enum, auto

from paxos_rsm.util.structs import record


class DevCallKind(Enum):
    COMMAND = auto()
    QUERY = auto()
    TIMEOUTS = auto()
    SCHEDULED = auto()
    """Timeouts that only make scheduled commands due."""


@record
class DevCall:
    kind: DevCallKind
    name: str
    """The call as text. For a service, that is its method and its request."""
    request: bytes = b""
    """The command or the query. Empty for timeouts."""

    @property
    def method(self) -> str:
        return self.name.partition(" ")[0]
