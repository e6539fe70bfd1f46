"""The blocking version of AsyncObject."""

from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Self, TypeVar, cast

from paxos_rsm.client.background import Background, blocking
from paxos_rsm.objects.leasing import Leased, V
from paxos_rsm.objects.remote import NEWER, AsyncObject, ReadResult
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.watching import AsyncEventWatch

if TYPE_CHECKING:
    from paxos_rsm.client.blocking import ObjectLease

T = TypeVar("T")
P = ParamSpec("P")
R = TypeVar("R")
E = TypeVar("E")


class Object(Generic[T]):
    """See :class:`~paxos_rsm.objects.remote.AsyncObject`."""

    def __init__(self, background: Background, twin: AsyncObject[T]) -> None:
        self._background = background
        self._client = background.owner()
        self._twin = twin
        self.encoded = twin.encoded
        for name in NEWER & vars(twin).keys():
            setattr(self, name, self.__getattr__(name))

    @cached_property
    def methods(self) -> T:
        """This object, with the methods of ``T`` for type checkers."""
        return cast(T, self)

    def call(self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        """See :meth:`AsyncObject.call`."""
        return self._background.run(lambda: self._twin.call(method, *arguments, **named))

    def read(
        self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs
    ) -> ReadResult[R]:
        """See :meth:`AsyncObject.read`."""
        return self._background.run(lambda: self._twin.read(method, *arguments, **named))

    def wait_for(self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        """See :meth:`AsyncObject.wait_for`."""
        return self._background.run(lambda: self._twin.wait_for(method, *arguments, **named))

    def lease(
        self, method: Callable[Concatenate[T, P], Leased[V]], /, *arguments: P.args, **named: P.kwargs
    ) -> "ObjectLease[V]":
        """See :meth:`AsyncObject.lease`."""
        from paxos_rsm.client.blocking import ObjectLease

        return ObjectLease(self._background, self._twin.lease(method, *arguments, **named))

    def watch(self, events: Events[E], *, after: int | None = None) -> "EventWatch[E]":
        """See :meth:`AsyncObject.watch`."""
        return EventWatch(self._background, self._twin.watch(events, after=after))

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self._twin, name)
        return lambda *arguments, **named: self._background.run(lambda: method(*arguments, **named))


class EventWatch(Generic[E]):
    """See :class:`~paxos_rsm.objects.watching.AsyncEventWatch`."""

    def __init__(self, background: Background, twin: AsyncEventWatch[E]) -> None:
        self._background = background
        self._client = background.owner()
        self._twin = twin

    @property
    def position(self) -> int:
        """See :attr:`AsyncEventWatch.position`."""
        return self._twin.position

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        """Nothing to do; see :class:`AsyncEventWatch`."""

    start = blocking(AsyncEventWatch.start)

    def next(self, timeout_s: float | None = None) -> E:
        """See :meth:`AsyncEventWatch.next`."""
        return self._background.run(lambda: self._twin.next(timeout_s))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        return self.next()
