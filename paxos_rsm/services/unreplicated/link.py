"""Connects a method with :func:`not_replicated` to its caller and to the state, at a member or in a tester."""

from abc import ABC, abstractmethod
from typing import NoReturn

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.services.callers.channel import rpc_error
from paxos_rsm.services.messages.calls import Metadatum
from paxos_rsm.services.unreplicated.callbacks import Callback, EndCallbacks

CANCELLED_BY_METHOD = "the method has cancelled the call"


class CallProgress:
    """What one call has done so far. That decides whether its caller may call again.

    A command counts as executed from before it is sent, until its outcome proves that it was not. So
    :attr:`may_have_run` is never False by mistake, in whichever thread it is read.
    """

    def __init__(self) -> None:
        self.has_key = False
        """Whether the caller has sent an idempotency key."""
        self.has_responded = False
        """Whether a response of a stream has left for the caller."""
        self.maybe_executed = 0
        """Number of commands that count as executed."""

    @property
    def may_have_run(self) -> bool:
        return self.maybe_executed > 0

    @property
    def caller_expects_retry(self) -> bool:
        """Whether the caller is prepared to call again after an outage, although commands may have run."""
        return self.has_key or self.has_responded


class CallLink(ABC):
    """The transport of one call. It also records what the method has learned about the end of that call.

    A call can be over while its method still runs. A method that has *learned* of the end may clean up, and so undo
    a command that a retry relies on. ``commands.py`` asks :meth:`may_be_cleaning_up` to prevent that.

    The event loop and the method's threads share a link without a lock. That is safe because each flag changes only
    from False to True.
    """

    def __init__(self) -> None:
        self.progress = CallProgress()
        self.success_trailers: tuple[Metadatum, ...] = ()
        """Set when the method has succeeded."""
        self.has_seen_end = False
        """Whether the method has learned that the call is over."""
        self._has_seen_deadline = False
        self._callbacks = EndCallbacks()

    # ---- the transport -------------------------------------------------------------------------------------

    @abstractmethod
    def time_remaining(self) -> float | None:
        """Returns the seconds until the caller's deadline, 0 after it, or None if there is none."""

    @abstractmethod
    def read(self) -> bytes | None:
        """Returns the next request of a stream, or None after the last. Raises grpc.RpcError if the call is over."""

    @abstractmethod
    def submit(self, command: bytes, timeout_s: float | None) -> bytes:
        """Executes a command and returns its result, like ``Client.submit``."""

    @abstractmethod
    def query(self, request: bytes, wait_s: float = 0, timeout_s: float | None = None) -> bytes:
        """Executes a query and returns its result, like ``Client.query``."""

    @abstractmethod
    def cluster_version(self) -> int:
        """Returns the state's ``cluster_version``. A later command finds this version or a higher one."""

    @abstractmethod
    def peer(self) -> str:
        """Returns the caller's address, as gRPC writes it."""

    @abstractmethod
    def send_initial_metadata(self, metadata: tuple[Metadatum, ...]) -> None:
        """Sends the headers of the response. Does nothing if the call is over."""

    @abstractmethod
    def cancel(self) -> None:
        """Ends the call with CANCELLED and forbids a retry, unless it is over. The method has then seen the end.

        It must not wait for anything, because a command may call it.
        """

    def is_over(self) -> bool:
        """Whether the caller has stopped waiting. The method may not have learned that yet."""
        return self.time_remaining() == 0

    def note_response(self) -> None:
        self.progress.has_responded = True

    # ---- what the method has learned -----------------------------------------------------------------------

    def note_end_seen(self) -> None:
        self.has_seen_end = True

    def note_deadline_seen(self) -> None:
        self._has_seen_deadline = True

    def add_callback(self, callback: Callback) -> bool:
        """Returns False if the call has ended, which the method thereby learns."""
        is_added = self._callbacks.add(callback)
        if not is_added:
            self.note_end_seen()
        return is_added

    def take_callbacks(self) -> list[Callback]:
        """Returns the callbacks to run at the end of the call, but only once. They tell the method of that end."""
        callbacks = self._callbacks.close()
        if callbacks:
            self.note_end_seen()
        return callbacks

    def may_be_cleaning_up(self) -> bool:
        """Whether the method has learned of the end, or has asked for a deadline that has now passed.

        A method that asks for the deadline probably passes it to its own I/O, and so learns of the end from there.
        """
        if self.has_seen_end:
            return True
        return self._has_seen_deadline and self.time_remaining() == 0

    def raise_if_over(self) -> None:
        if self.is_over():
            self.raise_end()

    def raise_end(self) -> NoReturn:
        """Tells the method that the call is over, by raising grpc.RpcError."""
        self.note_end_seen()
        raise rpc_error(StatusCode.CANCELLED, "the call has ended")
