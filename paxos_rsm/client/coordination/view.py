"""Live views: the keys below a prefix as a read-only mapping in local memory. ``follower`` keeps them current.

A value is decoded when it arrives. Readers share it only if it is immutable. Otherwise each read decodes it again, so
a reader that changes its value affects no other reader.
"""

import asyncio
import inspect
import logging
import threading
from abc import abstractmethod
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Generic, Self, TypeVar, cast
from weakref import WeakKeyDictionary

from paxos_rsm.client.background import Background, blocking, described_by
from paxos_rsm.client.coordination.follower import Follower
from paxos_rsm.client.coordination.json_values import JsonCodec, TextCodec, is_immutable
from paxos_rsm.client.kv.commands import to_bytes
from paxos_rsm.client.kv.txn import Op
from paxos_rsm.client.methods.recipe_client import RecipeClient
from paxos_rsm.client.methods.store_methods import StoreMethods
from paxos_rsm.client.types import KeyValue, StrOrBytes
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, Unavailable, UnknownOutcome
from paxos_rsm.store.locking.queue_entries import shown
from paxos_rsm.util.arguments import check_callback
from paxos_rsm.util.clean_up import without_stray_cancellation
from paxos_rsm.util.os.forks import this_process
from paxos_rsm.util.tasks import start_task

T = TypeVar("T")

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _ViewEntry:
    data: bytes
    read: Callable[[], Any] = field(compare=False)


def _view_entry(codec: JsonCodec | None, kv: KeyValue, before: _ViewEntry | None) -> _ViewEntry | None:
    """Decodes a new version of a key. Returns the previous entry if the value is unchanged or invalid."""
    if before is not None and before.data == kv.value:
        return before
    try:
        value = kv.value if codec is None else codec.decode(kv.value)
        if codec is None or is_immutable(value):
            return _ViewEntry(kv.value, lambda: value)
        return _ViewEntry(kv.value, partial(codec.decode, kv.value))
    except Exception as error:  # the constructor of the user's class may raise anything
        result = "leaves the key out" if before is None else "keeps its last good value"
        log.warning(
            "cannot decode %r at revision %d, so the view %s: %r", kv.key, kv.mod_revision, result, error
        )
        return before


class ViewSnapshot(Mapping[str, T]):
    """The keys of a view at one revision, in sorted order. It never changes."""

    def __init__(self, entries: Mapping[str, _ViewEntry], revision: int) -> None:
        self._entries = entries
        self.revision = revision
        """Store revision that this snapshot reflects."""

    def __getitem__(self, key: str) -> T:
        return cast(T, self._entries[key].read())

    def __contains__(self, key: object) -> bool:
        return key in self._entries

    def __iter__(self) -> Iterator[str]:
        return iter(sorted(self._entries))

    def __len__(self) -> int:
        return len(self._entries)

    def __repr__(self) -> str:
        return f"<ViewSnapshot at revision {self.revision}: {dict(self)!r}>"


@dataclass(frozen=True)
class ViewChange(Generic[T]):
    """The difference between two states of a view. It may combine several transactions."""

    before: ViewSnapshot[T]
    after: ViewSnapshot[T]
    keys: frozenset[str]
    """The keys that were added, deleted or given another value."""


def _change(before: ViewSnapshot[T], after: ViewSnapshot[T]) -> ViewChange[T]:
    differing = before._entries.items() ^ after._entries.items()  # noqa: SLF001
    return ViewChange(before, after, frozenset(key for key, _ in differing))


class _LiveMapping(Mapping[str, T]):
    """The common part of live views. Each method reads one snapshot, so no change disturbs an iteration."""

    def __init__(self, follower: Follower[_ViewEntry]) -> None:
        self._follower = follower
        self._callbacks: dict[object, Callable[[ViewChange[T]], object]] = {}
        self._reported: WeakKeyDictionary[object, ViewSnapshot[T]] = WeakKeyDictionary()
        """The last state that each callback knows."""
        self._dispatchers: dict[int, object] = {}
        """The thread or task that runs the callbacks, by process."""

    def _resume(self) -> None:
        """Restarts the updates of the view in a forked child."""
        self._follower.resume()

    @abstractmethod
    def _start_dispatcher(self) -> None:
        """Starts the thread or task that runs the callbacks, unless this process has one."""

    def snapshot(self) -> ViewSnapshot[T]:
        """Returns all keys at one revision, without copying them."""
        if self._follower.is_inherited:
            self._resume()
        return ViewSnapshot(*self._follower.copy)

    @property
    def revision(self) -> int:
        """Store revision that the view reflects. It decreases only after a restore with ``--bump-revision``."""
        return self.snapshot().revision

    @property
    def is_loaded(self) -> bool:
        """Whether the first read has succeeded. Until then, a view with ``wait=False`` is empty and infinitely old."""
        return self.revision > 0

    @property
    def age_s(self) -> float:
        """Seconds since a server last confirmed the values. Under two seconds, except during an outage or a backlog."""
        # In a forked child, this resumes the updates.
        self.snapshot()
        return self._follower.age_s

    def __getitem__(self, key: str) -> T:
        return self.snapshot()[key]

    def __contains__(self, key: object) -> bool:
        return key in self.snapshot()

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

    def keys(self) -> KeysView[str]:
        """Returns the keys of the current snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[T]:
        """Returns the values of the current snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, T]:
        """Returns the items of the current snapshot."""
        return self.snapshot().items()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {dict(self.items())!r}>"

    def on_change(self, callback: Callable[[ViewChange[T]], object]) -> Callable[[], None]:
        """Calls ``callback(change)`` after changes, until the view is closed. Returns a function that removes it.

        The callbacks of a view run one after the other, and may use the client. Client runs them in a separate thread.
        AsyncClient runs them in a task, and also accepts coroutine functions. Changes that arrive meanwhile are
        combined. Exceptions from callbacks are logged.

        With ``wait=False``, a callback's first call reports every key as changed, even if the view had loaded before
        you added the callback.
        """
        check_callback("callback", callback, "change")
        if inspect.iscoroutinefunction(callback) and isinstance(self, LiveView):
            raise InvalidArgument("LiveView.on_change needs a plain function; AsyncLiveView can await one")

        def remove() -> None:
            self._callbacks.pop(remove, None)

        self._reported[remove] = ViewSnapshot({}, 0) if self._follower.starts_empty else self.snapshot()
        self._callbacks[remove] = callback
        self._follower.soon(self._follower.wake_waiters)
        self._start_dispatcher()
        self._follower.in_child = self._start_dispatcher  # a child may never read the view
        return remove

    def _differs_from(self, known: ViewSnapshot[T]) -> bool:
        """Whether the current keys or values differ from ``known``. The identity check avoids most comparisons."""
        return (old := known._entries) is not self._follower.entries and old != self._follower.entries  # noqa: SLF001

    def _due_callbacks(self) -> list[object]:
        """Returns the keys in ``_callbacks`` of the callbacks that have not seen the current state."""
        return [token for token in self._callbacks.copy() if self._differs_from(self._reported[token])]

    def _run_callbacks(self) -> Iterator[object]:
        """Calls each callback with the changes that it has not seen. Yields the results, which may be awaitable."""
        tokens, after = list(self._callbacks), self.snapshot()
        for token in tokens:
            # First, so that a child forked by a callback does not repeat it.
            change, self._reported[token] = _change(self._reported[token], after), after
            if change.keys and (callback := self._callbacks.get(token)) is not None:
                try:
                    yield callback(change)
                except (Exception, asyncio.CancelledError):  # such as the result of a cancelled task
                    log.exception("a callback of a view has failed")


def follower_of(view: _LiveMapping[Any]) -> Follower[_ViewEntry]:
    return view._follower  # noqa: SLF001


class AsyncLiveView(_LiveMapping[T]):
    """A read-only mapping that follows a prefix; see :meth:`AsyncClient.view`. Any thread may read it.

    The view updates until it or its client is closed, or until it is garbage-collected. After that, it keeps its last
    values.
    """

    def __init__(self, client: StoreMethods, prefix: StrOrBytes, kind: Any) -> None:
        """``kind`` is the type of the values. ``bytes`` are stored unchanged, and other types as JSON."""
        self._client = RecipeClient(client)
        self._prefix = to_bytes(prefix, "a prefix")
        self._codec = None if kind is bytes else (TextCodec if kind is str else JsonCodec)(kind)
        super().__init__(Follower(self._client, self._prefix, partial(_view_entry, self._codec)))

    def __del__(self) -> None:
        # The attribute is missing if the constructor has raised.
        if "_follower" in vars(self):
            self._follower.soon(self._follower.stop)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def put(self, key: StrOrBytes, value: T, *, timeout_s: float | None = None) -> None:
        """Writes a key, and returns when this view shows the value or a later one.

        :param key: the key, without the view's prefix.
        :param value: a value of the view's type.
        :raises InvalidArgument: the value does not fit the type, or would be read back changed, as a masked secret is.
        :raises UnknownOutcome: the key may have been written, or was written but is not yet visible in the view.
        :raises Unavailable: the view is closed, or no server is reachable. Nothing was written.
        """
        data = to_bytes(value, "a value") if self._codec is None else self._codec.encode(value)  # type: ignore[arg-type]
        await self._write(Op.put(self._key(key), data), timeout_s)

    async def delete(self, key: StrOrBytes, *, timeout_s: float | None = None) -> bool:
        """Deletes a key, and waits until this view reflects the deletion. Returns whether the key existed.

        ``key`` does not include the view's prefix. See :meth:`put` for the errors.
        """
        return bool(await self._write(Op.delete(self._key(key)), timeout_s))

    async def wait(
        self, known: ViewSnapshot[T] | None = None, *, timeout_s: float | None = None
    ) -> ViewChange[T]:
        """Waits until the view differs from the snapshot ``known``, or from its current state.

        :param known: an earlier snapshot. To avoid missing a change, pass the previous change's ``after``.
        :param timeout_s: seconds to wait. None means no limit.
        :returns: the snapshots before and after the change, and the keys that differ.
        :raises DeadlineExceeded: nothing changed in time.
        :raises Unavailable: the view is closed.
        """
        before = self.snapshot() if known is None else known
        if type(before) is not ViewSnapshot:
            raise InvalidArgument(f"wait takes a snapshot of this view, not {known!r}; name timeout_s")
        await self._follower.until(partial(self._differs_from, before), timeout_s)
        return _change(before, self.snapshot())

    async def close(self) -> None:
        """Stops following the prefix. Called at the end of ``async with``."""
        self._follower.stop()

    def _key(self, key: StrOrBytes) -> bytes:
        """Returns the full key. Surrogates become the bytes that they stand for in the view's keys."""
        with suppress(UnicodeEncodeError):
            key = key.encode(errors="surrogateescape") if isinstance(key, str) else key
        return self._prefix + to_bytes(key)

    async def _write(self, change: Op, timeout_s: float | None) -> object:
        """Executes a put or a delete, waits until the view reflects it, and returns its result."""
        timeout_s = self._client.timeout(timeout_s)
        if self._follower.is_stopped:
            raise Unavailable(f"not executed: the view of {shown(self._prefix)} or its client is closed")
        result = await self._client.api.txn([], [change], timeout_s=timeout_s)
        try:
            if not result.responses[0]:  # nothing was deleted, so no event will come
                self._client.core.watches.request_progress()
            await self._follower.reach(result.revision, timeout_s)
        except (DeadlineExceeded, Unavailable):
            # Both errors would tell the caller that nothing was written.
            message = f"the change was made, but the view of {shown(self._prefix)} does not show it yet"
            raise UnknownOutcome(message) from None
        return result.responses[0]

    def _start_dispatcher(self) -> None:
        if (process := this_process()) not in self._dispatchers:
            self._dispatchers[process] = start_task(self._dispatch(), name="paxos_rsm client view")

    async def _dispatch(self) -> None:
        """Runs the callbacks after each change, until the view is closed."""
        with suppress(Unavailable):
            while True:
                await self._follower.until(self._due_callbacks)
                for result in filter(inspect.isawaitable, self._run_callbacks()):
                    try:
                        await without_stray_cancellation(result)
                    except Exception:
                        log.exception("a callback of a view has failed")


class LiveView(_LiveMapping[T]):
    """A read-only mapping that follows a prefix, for threads; see :meth:`Client.view` and :class:`AsyncLiveView`."""

    def __init__(self, background: Background, view: AsyncLiveView[T]) -> None:
        super().__init__(follower_of(view))
        self._background = background
        self._client = background.owner()
        self._async = view

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @described_by(AsyncLiveView.put)
    def put(self, key: StrOrBytes, value: T, *, timeout_s: float | None = None) -> None:
        self._background.run(lambda: self._async.put(key, value, timeout_s=timeout_s))

    delete = blocking(AsyncLiveView.delete)

    @described_by(AsyncLiveView.wait)
    def wait(self, known: ViewSnapshot[T] | None = None, *, timeout_s: float | None = None) -> ViewChange[T]:
        before = self.snapshot() if known is None else known
        return self._background.run(lambda: self._async.wait(before, timeout_s=timeout_s))

    def close(self) -> None:
        """Stops following the prefix. Called at the end of ``with``."""
        if not self._background.stopped:
            self._background.run(self._async.close)

    def _resume(self) -> None:
        """Restarts the updates in a forked child, and waits briefly for current values."""
        if not self._background.stopped:
            self._background.run(self._follower.refresh)

    def _start_dispatcher(self) -> None:
        """Starts the thread that runs the callbacks, unless this process has one."""
        thread = threading.Thread(target=self._dispatch, name="paxos_rsm view", daemon=True)
        if self._dispatchers.setdefault(this_process(), thread) is thread:
            thread.start()

    def _dispatch(self) -> None:
        """Runs the callbacks in this thread after each change, until the view is closed."""
        with suppress(Unavailable, UnknownOutcome):  # closed, or a greenlet that a fork has copied
            while True:
                self._background.run(partial(self._follower.until, self._due_callbacks))
                list(self._run_callbacks())
