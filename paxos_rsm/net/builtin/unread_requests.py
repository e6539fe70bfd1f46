"""The memory of streamed requests that have arrived, but that their method has not taken yet."""

from paxos_rsm.net.builtin.memory_budget import Allocation


class UnreadRequests:
    """Keeps the reservation of a large unread message, and knows whether the server or the client causes the wait.

    A call drops this object when its method has taken all messages.
    """

    __slots__ = ("reservation", "waits_for_server")

    def __init__(self) -> None:
        self.reservation: Allocation | None = None
        self.waits_for_server = False
        """Whether the messages wait for the server's work. Then the memory budget does not blame the client."""

    def keep(self, reservation: Allocation) -> None:
        """Holds the memory reservation of a large request until the handler reads that request."""
        self.reservation = reservation
        if not self.waits_for_server:
            reservation.wait_for_client()

    def put_back(self, *, waits_for_server: bool) -> None:
        """Records whether the server or the client is the reason why the handler has requeued a request."""
        self.waits_for_server = waits_for_server
        if self.reservation is not None and not waits_for_server:
            self.reservation.wait_for_client()

    def take(self) -> Allocation | None:
        """Returns the reservation, or None. The caller releases it."""
        reservation, self.reservation = self.reservation, None
        return reservation

    def release(self) -> None:
        if (reservation := self.take()) is not None:
            reservation.release()
