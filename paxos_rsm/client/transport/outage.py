"""Logs once that no server can be reached, and once that one works again."""

import logging
from collections.abc import Sequence

log = logging.getLogger(__name__)


class Outage:
    """Shared by the connections of a client, so that not each of them logs the same."""

    def __init__(self) -> None:
        self.is_logged = False

    def begin(self, endpoints: Sequence[str], reason: str) -> None:
        if not self.is_logged:
            self.is_logged = True
            log.warning(
                "no server can be reached; trying %s until one works. The last error: %s",
                ", ".join(endpoints),
                reason,
            )

    def end(self, endpoint: str) -> None:
        if self.is_logged:
            self.is_logged = False
            log.warning("a server can be reached again: %s", endpoint)
