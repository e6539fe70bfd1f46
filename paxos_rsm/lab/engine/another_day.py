"""Moves Python's clocks to another day for a while.

A machine that reads the clock may give the same answers in two runs that are milliseconds apart, but not on another
date. The monotonic clocks are only moved in a separate process (``whole=True``), because time-outs use them.
"""

import contextlib
import datetime
import time
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

OFFSET_S = 34_567_890
"""Seconds to move the clocks. 400 days and some hours: another year, month, weekday, hour and minute."""

CALENDAR = ("time", "time_ns")
MONOTONIC = ("monotonic", "monotonic_ns", "perf_counter", "perf_counter_ns")
BROKEN_DOWN = ("gmtime", "localtime", "ctime")


@contextlib.contextmanager
def another_day(offset_s: int = OFFSET_S, *, whole: bool = False) -> Iterator[None]:
    names = CALENDAR + (MONOTONIC if whole else ())
    held: list[tuple[Any, str, Any]] = [(time, name, getattr(time, name)) for name in names]
    real_time = time.time
    for _, name, clock in held:
        setattr(time, name, _moved(clock, offset_s * 10**9 if name.endswith("_ns") else offset_s))
    if whole:
        for name in BROKEN_DOWN:
            real = getattr(time, name)
            held.append((time, name, real))
            setattr(time, name, _broken_down(real, real_time, offset_s))
        held += [(datetime, "datetime", datetime.datetime), (datetime, "date", datetime.date)]
        datetime.datetime, datetime.date = calendar(lambda: real_time() + offset_s)  # type: ignore[misc]
    try:
        yield
    finally:
        for module, name, real in held:
            setattr(module, name, real)


def _moved(clock: Callable[[], Any], offset: int) -> Callable[[], Any]:
    def moved() -> Any:
        return clock() + offset

    return moved


def _broken_down(
    real: Callable[[float], Any], clock: Callable[[], float], offset_s: int
) -> Callable[[float | None], Any]:
    """Wraps ``gmtime`` and similar functions, which use the system's time if they get no argument."""

    def moved(at: float | None = None) -> Any:
        return real(clock() + offset_s if at is None else at)

    return moved


class _AsReal(type):
    """Makes ``isinstance`` accept instances of the real class."""

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, cls.__mro__[1])


def calendar(wall: Callable[[], float]) -> tuple[type[datetime.datetime], type[datetime.date]]:
    """Returns ``datetime`` and ``date`` with other ``now`` and ``today`` methods, which read the clock ``wall``.

    They create instances of the real classes, because msgspec encodes no others. ``stands_for`` is for annotations.
    """
    with contextlib.suppress(ImportError):
        from msgspec import inspect

        # It recognizes the real classes by these names.
        inspect.datetime = SimpleNamespace(**vars(datetime))  # type: ignore[assignment, attr-defined]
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
