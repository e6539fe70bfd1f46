"""The format of a *program*: MARK, and sorted lines with the name of a part, a space and a value without spaces.

A part is a module, whose value is a hash, or one of the constants below. Messages show the names, and logs store them.
"""

from collections.abc import Mapping
from functools import lru_cache
from hashlib import blake2b

MARK = b"paxos_rsm program\n"
"""Begins every program, so that a member finds the slots with new terms without decoding any."""

CLASS_NAME = "the name of the class"
CODE_VERSION = "the code_version"
TIME_ZONE = "the time zone (TZ)"
OPTIMIZATION = "the option -O (PYTHONOPTIMIZE)"


def short_hash(data: bytes) -> str:
    return blake2b(data, digest_size=8).hexdigest()


def encode_program(parts: Mapping[str, str]) -> bytes:
    lines = [f"{name} {parts[name]}\n" for name in sorted(parts)]
    return MARK + "".join(lines).encode(errors="backslashreplace")


def parts_of(program: bytes) -> dict[str, str]:
    parts = {}
    for line in program.removeprefix(MARK).decode(errors="replace").splitlines():
        name, _, value = line.rpartition(" ")
        parts[name] = value
    return parts


@lru_cache(maxsize=16)
def differences(first: bytes, second: bytes) -> tuple[str, ...]:
    """Returns the sorted names of the parts in which two programs differ, or that only one of them has."""
    unequal = parts_of(first).items() ^ parts_of(second).items()
    return tuple(sorted({name for name, _ in unequal}))
