"""Describes one target and judges its inputs."""

import asyncio
import struct
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from os import fsdecode
from random import Random
from typing import Any
from zlib import crc32

from paxos_rsm.errors import ClientError

ERROR_CHARS_MAX = 8_192
"""Maximum characters of an error message. Errors are logged and sent, and must not repeat a megabyte of input."""


class Answered(Exception):
    """The decoder refused the input with a result instead of an error: None, BadFrame, or an error result."""


class Broken(Exception):
    """The decoder accepted the input, but its result is invalid."""


def require(holds, what):
    """Raises Broken if the result of an accepted input breaks a promise."""
    if not holds:
        raise Broken(what)


def drawn(draw, encode):
    """Returns a function for ``Target.make`` that draws a value and encodes it."""

    def make(rng):
        value = draw(rng)
        return value, encode(value)

    return make


@dataclass(frozen=True, slots=True)
class Target:
    """One kind of input from outside.

    ``make`` returns a real value and its bytes. ``decode`` takes any bytes and returns the value, or raises
    Answered or one of ``errors``. It may also check accepted values with :func:`require`.
    """

    name: str
    make: Callable[[Random], tuple[Any, bytes]]
    decode: Callable[[bytes], Any]
    errors: tuple[type[Exception], ...] = ()
    encode: Callable[[Any], bytes] | None = None
    """Encodes accepted values again, to check that decoding returns the same. The value None means refused."""
    check: Callable[[Any], object] = lambda value: None
    """Checks an accepted value with :func:`require`."""
    is_proto: bool = True
    proto_from: int | None = None
    """The start of the protobuf message, if it is not the whole input."""
    is_joined: bool = False
    """Whether the input consists of several parts, each after its length (``join_frames``)."""
    mend: Callable[[bytes], bytes] | None = None
    """Corrects checksums after a mutation, so that the input gets past them."""
    repeats_input: bool = False
    """Whether an error may quote the whole input, because its reader has written it."""
    blows_up: bool = True
    """Whether to try lists of many thousands."""
    cost: int = 1
    """Number of inputs as which one counts. Above 1, an input consists of seeds, and ``decode`` does the mutating."""


def codec(name, draw, encode, decode, errors=(), **more):
    """Returns the target of a decoder whose result can be encoded again."""
    return Target(name, drawn(draw, encode), decode, errors, encode, **more)


def name_target(name, encode, decode):
    """Returns the target of a function that gets a number from the name of a file."""

    def take(data):
        number = decode(fsdecode(data))
        require(number is None or encode(number).encode() == data, "two names for one number")
        return number

    return codec(name, lambda rng: rng.getrandbits(53), lambda n: encode(n).encode(), take, is_proto=False)


def judge(target, data):
    """Returns the outcome of one input: ``accepted``, or the name of the refusal. Raises an exception for a bug."""
    try:
        value = target.decode(data)
    except Answered as answer:
        return str(answer)
    except target.errors as error:
        most = ERROR_CHARS_MAX + 20 * len(data) * target.repeats_input
        require(len(str(error)) <= most, f"{type(error).__name__} has {len(str(error))} characters")
        return type(error).__name__
    return judge_value(target, value)


def judge_real(target, value, data):
    """Checks that a real input is decoded to its value. Returns the outcome."""
    found = target.decode(data)
    require(found == value, f"a real input came back as another: {found!r:.2000} for {value!r:.2000}")
    return judge_value(target, found)


def judge_value(target, value):
    if target.encode is not None:
        if value is None:
            return "None"
        require(target.decode(target.encode(value)) == value, "it changes when it is encoded again")
    target.check(value)
    return "accepted"


def mend_payload(start):
    """Returns a function that corrects the length and the checksum in front of the payload at ``start``."""

    def mend(data):
        payload = data[start:]
        return data[: start - 8] + struct.pack("<II", len(payload), crc32(payload)) + payload

    return mend


def take_with(takers):
    """Reads one input with several functions of the client. Raises a refusal if all refuse it."""
    refusals = []
    for take in takers:
        try:
            take()
        except ClientError as error:
            refusals.append(error)
    if len(refusals) == len(takers):
        raise refusals[-1]


@cache
def _runner():
    return asyncio.Runner()


def run(work):
    """Runs a coroutine in an event loop that all inputs share."""
    return _runner().run(work)
