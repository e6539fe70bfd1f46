"""Creates the inputs of one target, checks them, and counts the results.

The work is divided into chunks. Each has a random generator that is seeded by seed, target and number. So the inputs
do not depend on the number of processes. One input in sixteen is real and must be decoded to the original value, one
is random bytes, and the rest are mutations of real ones.

The memory of the decoders is limited, too. For some inputs, the peak measured by tracemalloc is compared with the
length of the input. The system also limits each process, so that a decoder fails if it allocates gigabytes because of
a length in its input.
"""

import hashlib
import signal
import time
import traceback
import tracemalloc
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random

from paxos_rsm.paxos.types import join_frames, split_frames
from paxos_rsm.testing.simulating.contract.shrinking import fewest
from tests.campaigns.fuzz.mutate import blown, edit_fields, mutated
from tests.campaigns.fuzz.target import Answered, Broken, judge, judge_real

CHUNK = 2_000
POOL = 24
MEMORY_EVERY = 256
BLOW_EVERY = 1_500
MEMORY_BYTES_FREE = 2 << 20
MEMORY_BYTES_PER_BYTE = 250
"""Memory that a decoder may use for each byte of input. A field of two bytes needs an object and a place in a list."""
INPUT_S_MAX = 20
"""Processor time for one input, so that a busy machine does not cause a failure."""


class TooSlow(BaseException):
    """An input takes much too long. This is no Exception, so that decoders cannot catch it."""


@dataclass(frozen=True, slots=True)
class Failure:
    """An input that caused a bug in a target."""

    target: str
    data: bytes
    error: str
    where: str

    @property
    def file_name(self):
        """Returns a file name that depends only on the input."""
        return f"{self.target}-{hashlib.sha256(self.data).hexdigest()[:12]}.bin"


@dataclass(slots=True)
class Report:
    """The results of some inputs of one target."""

    target: str
    inputs: int = 0
    outcomes: Counter[str] = field(default_factory=Counter)
    seconds: float = 0.0
    slowest_ms: float = 0.0
    failure: Failure | None = None

    def add(self, other):
        """Adds the numbers of another report."""
        self.inputs += other.inputs
        self.outcomes += other.outcomes
        self.seconds += other.seconds
        self.slowest_ms = max(self.slowest_ms, other.slowest_ms)
        self.failure = self.failure or other.failure


# ---- inputs --------------------------------------------------------------------------------------------------


def mutant(rng, target, data, other):
    """Returns a mutation of a real input."""
    if target.is_joined and rng.random() < 0.75:
        data = _mutated_part(rng, data, other)
    elif target.proto_from is not None and rng.random() < 0.6:
        at = target.proto_from
        data = data[:at] + edit_fields(rng, data[at:], other[at:])
    else:
        data = mutated(rng, data, other, is_proto=target.is_proto)
    if target.mend is not None and rng.random() < 0.6:
        data = target.mend(data)
    return data


def _mutated_part(rng, data, other):
    parts, others = list(split_frames(data)), list(split_frames(other))
    if not parts:
        return join_frames(others[:1])
    at = rng.randrange(len(parts))
    match rng.randrange(8):
        case 0:
            del parts[at]
        case 1:
            parts.insert(at, rng.choice(parts + others))
        case 2:
            parts.insert(rng.randint(0, len(parts)), parts.pop(at))
        case _:
            parts[at] = mutated(rng, parts[at], rng.choice(others or parts), is_proto=True)
    return join_frames(parts)


def inputs_of(target, rng, count):
    """Yields inputs, each with ``(value,)`` if it is real and must be decoded to this value, otherwise with None."""
    if target.cost > 1:
        yield from ((target.make(rng)[1], None) for _ in range(-(-count // target.cost)))
        return
    pool = [target.make(rng)[1] for _ in range(POOL)]
    for at in range(count):
        kind = at % 16
        if kind == 0:
            value, data = target.make(rng)
            pool[rng.randrange(POOL)] = data
            yield data, None if value is None else (value,)
        elif kind == 1:
            yield rng.randbytes(rng.choice((0, 1, 4, 10, 60, 300))), None
        elif target.blows_up and at % BLOW_EVERY == BLOW_EVERY - 1:
            data = blown(rng, rng.choice(pool))
            yield data if target.mend is None else target.mend(data), None
        else:
            yield mutant(rng, target, rng.choice(pool), rng.choice(pool)), None


# ---- judgement -----------------------------------------------------------------------------------------------


def check(target, data, expected=None, *, weigh=False):
    """Returns the outcome of an input. Raises an exception for a bug.

    With ``weigh``, it also measures the memory, and raises Broken if there is too much.
    """
    if not weigh:
        return judge(target, data) if expected is None else judge_real(target, expected[0], data)
    tracemalloc.start()
    try:
        with suppress(Answered, *target.errors):
            target.decode(data)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    most = MEMORY_BYTES_FREE + MEMORY_BYTES_PER_BYTE * len(data)
    if peak > most:
        raise Broken(f"{len(data)} bytes of input took {peak} bytes of memory, above {most}")
    return judge(target, data)


def run_chunk(target, seed, chunk, count, *, limit_time=False):
    """Plays ``count`` inputs, or fewer if one fails."""
    report = Report(target.name)
    rng = Random(f"{seed} {target.name} {chunk}")
    started = time.perf_counter()
    for at, (data, expected) in enumerate(inputs_of(target, rng, count)):
        report.inputs += target.cost
        weigh = (at + 1) * target.cost % MEMORY_EVERY == 0 or len(data) > 20_000
        if weigh:
            expected = None
        before = time.perf_counter()
        if limit_time:
            signal.setitimer(signal.ITIMER_PROF, INPUT_S_MAX)
        try:
            report.outcomes[check(target, data, expected, weigh=weigh)] += target.cost
        except (Exception, TooSlow) as error:
            report.failure = failure_of(target, data, error)
            break
        report.slowest_ms = max(report.slowest_ms, 1000 * (time.perf_counter() - before))
    report.seconds = time.perf_counter() - started
    return report


def failure_of(target, data, error):
    """Returns the description of an error with the place where it was raised."""
    frames = traceback.extract_tb(error.__traceback__)
    where = next((f for f in reversed(frames) if "/paxos_rsm/" in f.filename), frames[-1])
    place = f"{where.filename.rpartition('/')[2]}:{where.lineno} {where.name}"
    return Failure(target.name, data, f"{type(error).__name__}: {str(error)[:500]}", place)


def shrunk(target, failure):
    """Looks for a shorter input with the same failure. It removes large parts first."""
    best = failure
    split, join = (split_frames, join_frames) if target.cost > 1 else (bytes, bytes)

    def fails(kept):
        nonlocal best
        data = join(kept) if target.mend is None else target.mend(join(kept))
        try:
            check(target, data, weigh=len(data) > 20_000)
        except Exception as error:
            found = failure_of(target, data, error)
            if found.where == best.where and len(data) < len(best.data):
                best = found
                return True
        return False

    fewest(list(split(failure.data)), fails, trials=2_000 // target.cost)
    return best
