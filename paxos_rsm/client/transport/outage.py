"""Logs once that no server can be reached, and once that one works again."""

import logging
from collections.abc import Sequence

from paxos_rsm.net.failures import NO_LOGIN

log = logging.getLogger(__name__)


class Outage:
    """Shared by a client's connections, so that an outage is logged only once."""

    def __init__(self) -> None:
        self.is_logged = False

    def begin(self, endpoints: Sequence[str], reason: str) -> None:
        if not self.is_logged:
            self.is_logged = True
            problem = "the login was refused" if NO_LOGIN in reason else "no server can be reached"
            message = "%s; trying %s until one works. The last error: %s"
            log.warning(message, problem, ", ".join(endpoints), reason)

    def end(self, endpoint: str) -> None:
        if self.is_logged:
            self.is_logged = False
            log.warning("a server can be reached again: %s", endpoint)
