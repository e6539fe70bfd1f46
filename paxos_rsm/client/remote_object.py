"""The blocking version of AsyncObject."""

from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Self, TypeVar, cast

from paxos_rsm.client.background import Background, Wrapper, blocking, described_by
from paxos_rsm.objects.leasing import Leased, V
from paxos_rsm.objects.remote import OVERRIDABLE, AsyncObject, ReadResult
from paxos_rsm.objects.state.events import Events
from paxos_rsm.objects.watching import AsyncEventWatch

if TYPE_CHECKING:
    from paxos_rsm.client.blocking import ObjectLease

T = TypeVar("T")
P = ParamSpec("P")
R = TypeVar("R")
E = TypeVar("E")


class Object(Wrapper[AsyncObject[T]]):
    """An object of class ``T`` on the servers, for threads; see :class:`AsyncObject`."""

    def __init__(self, background: Background, wrapped: AsyncObject[T]) -> None:
        super().__init__(background, wrapped)
        self.encoded = wrapped.encoded
        for name in OVERRIDABLE & vars(wrapped).keys():
            setattr(self, name, self.__getattr__(name))

    @cached_property
    def methods(self) -> T:
        """This object, with the methods of ``T`` for type checkers."""
        return cast(T, self)

    @described_by(AsyncObject.call)
    def call(self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        return self._background.run(lambda: self._async.call(method, *arguments, **named))

    @described_by(AsyncObject.read)
    def read(
        self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs
    ) -> ReadResult[R]:
        return self._background.run(lambda: self._async.read(method, *arguments, **named))

    @described_by(AsyncObject.wait_for)
    def wait_for(self, method: Callable[Concatenate[T, P], R], /, *arguments: P.args, **named: P.kwargs) -> R:
        return self._background.run(lambda: self._async.wait_for(method, *arguments, **named))

    @described_by(AsyncObject.lease)
    def lease(
        self, method: Callable[Concatenate[T, P], Leased[V]], /, *arguments: P.args, **named: P.kwargs
    ) -> "ObjectLease[V]":
        from paxos_rsm.client.blocking import ObjectLease

        return ObjectLease(self._background, self._async.lease(method, *arguments, **named))

    @described_by(AsyncObject.watch)
    def watch(self, events: Events[E], *, after: int | None = None) -> "EventWatch[E]":
        return EventWatch(self._background, self._async.watch(events, after=after))

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method = getattr(self._async, name)
        return lambda *arguments, **named: self._background.run(lambda: method(*arguments, **named))


class EventWatch(Wrapper[AsyncEventWatch[E]]):
    """Reports each event of an object once, in order, for threads; see :class:`AsyncEventWatch`."""

    def __init__(self, background: Background, watch: AsyncEventWatch[E]) -> None:
        super().__init__(background, watch)
        self.start()

    @property
    @described_by(AsyncEventWatch.position)
    def position(self) -> int:
        return self._async.position

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Nothing to do; see :class:`AsyncEventWatch`."""

    start = blocking(AsyncEventWatch.start)

    @described_by(AsyncEventWatch.next)
    def next(self, timeout_s: float | None = None) -> E:
        return self._background.run(lambda: self._async.next(timeout_s))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> E:
        return self.next()
