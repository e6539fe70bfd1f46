"""Temporarily moves Python's clocks to another day.

A state machine that reads the clock may answer alike in two runs that are milliseconds apart, but not on another date.
Timeouts use the monotonic clocks, so only a separate process moves those (``all_clocks=True``).
"""

import contextlib
import copyreg
import datetime
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

from paxos_rsm.util.running import RUNNING

OFFSET_S = 34_567_890
"""Seconds to move the clocks. 400 days and some hours: another year, month, weekday, hour and minute."""

CALENDAR = ("time", "time_ns")
MONOTONIC = ("monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns")
BROKEN_DOWN = ("gmtime", "localtime", "ctime")


@contextlib.contextmanager
def another_day(offset_s: int = OFFSET_S, *, all_clocks: bool = False) -> Iterator[None]:
    """Moves ``time.time`` ahead within the block. ``all_clocks`` also moves ``datetime`` and the monotonic clocks.

    The steps of a service keep their logged time.
    """
    import time_machine  # noqa: F401 (a service needs it, and cannot import it while the clocks are replaced)

    names = CALENDAR + (MONOTONIC if all_clocks else ())
    originals: list[tuple[Any, str, Any]] = [(time, name, getattr(time, name)) for name in names]
    for _, name, clock in originals:
        offset = offset_s * 10**9 if name.endswith("_ns") else offset_s
        setattr(time, name, _moved(clock, offset, is_calendar=name in CALENDAR))
    if all_clocks:
        for name in BROKEN_DOWN:
            real = getattr(time, name)
            originals.append((time, name, real))
            setattr(time, name, _broken_down(real, time.time))
        originals += [(datetime, "datetime", datetime.datetime), (datetime, "date", datetime.date)]
        originals += keep_real_datetime_in_msgspec()
        datetime.datetime, datetime.date = datetime_classes(time.time)  # type: ignore[misc]
        for moved in (datetime.datetime, datetime.date):  # pickle finds only the stand-in under the name
            original = moved.__mro__[1]
            moved.__module__, moved.__qualname__ = original.__module__, original.__qualname__
            copyreg.pickle(original, _reduced)
    try:
        yield
    finally:
        for module, name, real in originals:
            setattr(module, name, real)


def _reduced(value: Any) -> tuple[Any, ...]:
    """Pickles a date as its class does, but with the class that now has that name."""
    return getattr(datetime, type(value).__name__), value.__reduce_ex__(4)[1]


def _moved(clock: Callable[[], Any], offset: int, *, is_calendar: bool) -> Callable[[], Any]:
    def read() -> Any:
        if is_calendar and RUNNING.step is not None:
            return clock()
        return clock() + offset

    return read


def _broken_down(real: Callable[[float], Any], clock: Callable[[], float]) -> Any:
    """Wraps a function such as ``gmtime``, so that its default argument is the moved time."""
    return lambda at=None: real(clock() if at is None else at)


class _AsReal(type):
    """Makes ``isinstance`` accept instances of the real class. Tables by class, as in PyYAML, also find that one."""

    def __eq__(cls, other: object) -> bool:
        return other is cls or other is cls.__mro__[1]

    def __hash__(cls) -> int:
        return hash(cls.__mro__[1])

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, cls.__mro__[1])


def keep_real_datetime_in_msgspec() -> list[tuple[Any, str, Any]]:
    """Lets msgspec recognize the real classes after a patch of ``datetime``. Returns (module, name, old value)."""
    try:
        from msgspec import inspect
    except ImportError:
        return []
    original = vars(inspect)["datetime"]
    vars(inspect)["datetime"] = SimpleNamespace(**vars(datetime))
    return [(inspect, "datetime", original)]


def datetime_classes(wall: Callable[[], float]) -> tuple[type[datetime.datetime], type[datetime.date]]:
    """Returns stand-ins for ``datetime`` and ``date``, whose ``now`` and ``today`` read the clock ``wall``.

    They create instances of the real classes, because msgspec encodes no others. ``stands_for`` is for annotations.
    """
    real_datetime, real_date = datetime.datetime, datetime.date

    class MovedDatetime(datetime.datetime, metaclass=_AsReal):
        stands_for = real_datetime

        def __new__(cls, *arguments: Any, **named: Any) -> Any:
            return real_datetime(*arguments, **named)

        @classmethod
        def now(cls, tz: datetime.tzinfo | None = None) -> Any:
            return cls.fromtimestamp(wall(), tz)

        @classmethod
        def utcnow(cls) -> Any:
            return cls.fromtimestamp(wall(), datetime.UTC).replace(tzinfo=None)

        @classmethod
        def today(cls) -> Any:
            return cls.now()

    class MovedDate(datetime.date, metaclass=_AsReal):
        stands_for = real_date

        def __new__(cls, *arguments: Any) -> Any:
            return real_date(*arguments)

        @classmethod
        def today(cls) -> Any:
            return cls.fromtimestamp(wall())

    for moved, name in ((MovedDatetime, "datetime"), (MovedDate, "date")):
        moved.__name__ = moved.__qualname__ = name
    return MovedDatetime, MovedDate
