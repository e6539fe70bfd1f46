"""Changes of the members that were requested at this server and are not finished.

The server repeats a request until the decided configuration has its random id among its ``changes``, or the leader
refuses. The leader carries it out only once. If there is nothing to change, no configuration gets the id. Then the
request is finished once the change has no effect on this server's configuration either.
"""

from collections.abc import Callable
from typing import TypeAlias

from paxos_rsm.errors import MembershipRefused
from paxos_rsm.paxos.configuration_changes import Change, Reason, changed
from paxos_rsm.paxos.membership import Configuration
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.ready import ChangeAnswer
from paxos_rsm.util.structs import mutable

ChangeDone: TypeAlias = Callable[[Configuration | MembershipRefused], None]
"""Called with this server's configuration once it includes the change, or with the leader's refusal."""


@mutable
class _WaitingChange:
    change: Change
    done: ChangeDone
    asked_at: int
    is_decided: bool = False
    """Whether the leader says that the change is done. This server may not have learned of it yet."""


class MemberRequests:
    """Retries the membership changes requested at this server, because messages get lost and leaders change.

    Invariant: a request's callback runs at most once, and reports success only when this server's own configuration
    includes the change.
    """

    def __init__(self, node: Node, resend_ticks: int) -> None:
        self._node = node
        self._resend_ticks = resend_ticks
        self.waiting: dict[int, _WaitingChange] = {}
        self._seen: Configuration | None = None
        """The configuration that :meth:`decided` last checked. None forces another check."""

    def ask(self, request_id: int, change: Change, done: ChangeDone) -> None:
        """Requests a change, and repeats the request until it is finished or forgotten. Calls ``done`` once."""
        self.waiting[request_id] = _WaitingChange(change, done, self._node.ticks.now)
        self._node.request_change(request_id, change)

    def forget(self, request_id: int) -> None:
        """Stops repeating a request. The change may still be carried out."""
        self.waiting.pop(request_id, None)

    def tick(self) -> None:
        """Resends each request that the leader has not confirmed within ``resend_ticks``."""
        now = self._node.ticks.now
        for request_id, waiting in self.waiting.items():
            if not waiting.is_decided and now - waiting.asked_at >= self._resend_ticks:
                waiting.asked_at = now
                self._node.request_change(request_id, waiting.change)

    def answered(self, answers: list[ChangeAnswer]) -> None:
        """Handles the leader's replies. A refusal ends its request, and a success waits for :meth:`decided`."""
        for request_id, refusal, reason in answers:
            waiting = self.waiting.get(request_id)
            if waiting is None or reason == Reason.UNAVAILABLE:
                continue  # tick() repeats the request
            if reason == Reason.DONE:
                waiting.is_decided = True
                self._seen = None
            else:
                del self.waiting[request_id]
                waiting.done(MembershipRefused(refusal, reason))

    def decided(self) -> None:
        """Finishes the changes that the latest decided configuration includes."""
        configuration = self._node.configuration
        if configuration is None or configuration is self._seen:
            return
        self._seen = configuration
        for request_id in [
            n for n, request in self.waiting.items() if _includes_change(configuration, n, request)
        ]:
            self.waiting.pop(request_id).done(configuration)


def _includes_change(configuration: Configuration, request_id: int, waiting: _WaitingChange) -> bool:
    """Whether ``configuration`` includes the requested change.

    It does if it lists the request's ID, or if the leader has reported success and the change would now be a no-op.
    """
    if request_id in configuration.changes:
        return True
    try:
        return waiting.is_decided and changed(configuration, waiting.change, request_id) is configuration
    except MembershipRefused:
        return False  # this server's configuration is older than the leader's
