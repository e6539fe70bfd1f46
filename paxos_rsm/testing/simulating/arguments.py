"""Validates the arguments of ``simulate``. Each function returns the normalized value, or raises ConfigError."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, TypeGuard

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.simulating.hash_seeds.processes import HASH_SEEDS


def valid_seeds(value: object) -> tuple[int, ...]:
    """Accepts a number of seeds, or the seeds themselves."""
    if _is_integer(value):
        seeds = tuple(range(value))
    elif _is_collection(value):
        seeds = tuple(value)
    else:
        raise ConfigError(
            f"seeds is {value!r}; give a number of seeds, as in seeds=200, or a list of them, as in seeds=[7]"
        )
    for seed in seeds:
        if not _is_integer(seed) or seed < 0:
            raise ConfigError(f"the seed {seed!r} is invalid: a seed is a whole number from 0 on")
    if not seeds:
        raise ConfigError("there is no seed to simulate: give a number of seeds, or a list of them")
    return seeds


def valid_events(value: object) -> int:
    if not _is_integer(value) or value < 1:
        raise ConfigError(f"events is {value!r}; give the number of events for each seed, at least 1")
    return value


def valid_changes(value: object) -> Mapping[str, Any]:
    if not value:
        return {}
    if not isinstance(value, Mapping):
        raise ConfigError(f"changes is {value!r}; give names and values, as in {{'servers': 5}}")
    return value


def valid_hash_seeds(value: object) -> tuple[int, ...]:
    if not _is_collection(value):
        raise ConfigError(f"hash_seeds is {value!r}; give values of PYTHONHASHSEED, as in (0, 1, 2), or ()")
    seeds = tuple(value)
    for each in seeds:
        if not _is_integer(each) or not 0 <= each < HASH_SEEDS:
            raise ConfigError(
                f"hash_seeds has {each!r}; PYTHONHASHSEED is a whole number from 0 to {HASH_SEEDS - 1}"
            )
    return seeds


def valid_trace_path(value: object) -> Path | None:
    """Checks the path now, so that a mistake in it does not show only after a long simulation."""
    if value is None:
        return None
    if not isinstance(value, str | os.PathLike):
        raise ConfigError(f"trace is {value!r}; give the path of a file")
    path = Path(value)
    if not path.parent.is_dir():
        raise ConfigError(
            f"the trace cannot be written to {path}: there is no directory {path.parent}; make it first"
        )
    if path.is_dir():
        raise ConfigError(f"the trace cannot be written to {path}: that is a directory; name a file in it")
    return path


def _is_integer(value: object) -> TypeGuard[int]:
    return isinstance(value, int) and not isinstance(value, bool)


def _is_collection(value: object) -> TypeGuard[Iterable[Any]]:
    return isinstance(value, Iterable) and not isinstance(value, str | bytes)
