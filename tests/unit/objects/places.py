"""Places in a process at which a call can run, and machines with the logs of earlier releases."""

import signal
import sys
from contextlib import contextmanager
from inspect import stack

from paxos_rsm.machines.base import VERSION, Timeout
from paxos_rsm.objects.codec.reader import TypeReader
from paxos_rsm.objects.machine.object_machine import ObjectMachine
from paxos_rsm.objects.machine.old_notices import STRICT
from paxos_rsm.objects.state import shapes
from tests.unit.objects.rounds import AT, call  # noqa: F401


@contextmanager
def recursion_limit(limit):
    before = sys.getrecursionlimit()
    sys.setrecursionlimit(limit)
    try:
        yield
    finally:
        sys.setrecursionlimit(before)


def with_frames_left(frames, function):
    """Calls a function under an application's limit that leaves it about so many frames."""
    with recursion_limit(frames + _depth()):
        return function()


def _depth():
    """Returns the depth as Python counts it: with 3.11, calls of C code count, too."""
    for depth in range(len(stack(0)), sys.getrecursionlimit()):
        try:
            with recursion_limit(depth + 2):
                return depth
        except RecursionError:
            pass
    raise AssertionError("the stack is full")


def everywhere(function):
    """Returns the result of a function, which must be the same with little room, the usual room, and very much."""
    found = [with_frames_left(frames, function) for frames in (80, 950, 9_000, 50_000)]
    assert all(each == found[0] for each in found)
    return found[0]


@contextmanager
def handling(handler):
    """Installs a handler for the signal that :func:`interrupt` sends."""
    before = signal.signal(signal.SIGUSR2, handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGUSR2, before)


def interrupt():
    signal.raise_signal(signal.SIGUSR2)


BEGIN_STRICT = Timeout(VERSION, STRICT)
"""The notice with which earlier releases began the strict rules."""


def strict(cls):
    """Returns a machine whose log has begun the strict rules."""
    machine = lenient(cls)
    machine.time_out([BEGIN_STRICT], AT)
    return machine


def lenient(cls):
    """Returns a machine with the log of an earlier release."""
    machine = ObjectMachine(cls())
    machine.time_out([Timeout(VERSION, 1)], AT)
    return machine


def restored(machine):
    other = type(machine)(type(machine.object)())
    other.restore(machine.snapshot())
    return other


def nested(levels):
    """Returns so many encoded lists, one in the other, around None."""
    return b"\x91" * levels + b"\xc0"


def shape_of(annotation, name):
    return shapes.shape_of(TypeReader().read(annotation), name)
