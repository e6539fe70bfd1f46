"""The parameters of a run of a program, and the ways to make it smaller."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from math import ceil, inf
from shlex import quote
from typing import Any, Self

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.engine.failure import SimResult
from paxos_rsm.testing.engine.faults import PROGRAM_FAULTS, name_for_programs
from paxos_rsm.util.structs import record

TIMEOUT_S = 3_600.0
SHARES = (0.25, 0.5, 0.75)
"""Earlier ends to try for the faults, as fractions of the time at which the last fault started."""
TIMES = ("faults_end_s", "timeout_s")


def program_faults(names: Collection[str]) -> tuple[str, ...]:
    """Returns faults by the names that runs of programs print. Raises ConfigError for unknown ones."""
    faults = tuple(map(name_for_programs, names))
    if unknown := sorted(set(faults) - set(PROGRAM_FAULTS)):
        raise ConfigError(f"unknown faults: {', '.join(unknown)}; choose from {', '.join(PROGRAM_FAULTS)}")
    return faults


@record
class ProgramRun:
    """Determines everything that happens in a run."""

    seed: int
    faults: tuple[str, ...] = PROGRAM_FAULTS
    """The kinds of faults that may happen."""
    faults_end_s: float = inf
    """Simulated seconds after which no fault starts."""
    timeout_s: float = TIMEOUT_S
    """Maximum simulated seconds for the program."""
    program: str = "program"
    """The name of the program: ``function`` or ``module:function``."""

    def but(self, changes: Mapping[str, Any]) -> Self:
        """Returns this run with other ``TIMES``, and without the faults that are set to 0. Raises ConfigError."""
        for name, value in changes.items():
            if name in TIMES and (isinstance(value, bool) or value < 0):
                raise ConfigError(f"{name} is {value!r}; give simulated seconds, from 0 on")
            if name not in TIMES and (value or name_for_programs(name) not in PROGRAM_FAULTS):
                raise ConfigError(
                    f"a run of a program cannot set {name!r} to {value!r}; set {' or '.join(TIMES)}, "
                    f"or turn a fault off with 0: {', '.join(PROGRAM_FAULTS)}"
                )
        off = set(map(name_for_programs, changes))
        times = {name: changes[name] for name in TIMES if name in changes}
        return replace(self, faults=tuple(kind for kind in self.faults if kind not in off), **times)

    def before(self, begun_s: Mapping[str, float]) -> Self:
        """Returns this run without the faults that had not begun at its failure. ``begun_s`` has their last starts."""
        last_s = max(begun_s.values(), default=0.0)
        end_s = min(self.faults_end_s, ceil(10 * last_s) / 10) if self.faults_end_s < inf else inf
        begun = tuple(kind for kind in self.faults if kind in begun_s)
        return replace(self, faults=begun, faults_end_s=end_s)

    def smaller(self, result: SimResult) -> dict[str, Self]:
        """Returns variants of a failed run with fewer faults or an earlier end of them, by the name of the change."""
        run = self.before(result.begun_s)
        if not run.faults:
            return {}
        variants = {"no faults": replace(run, faults=())}
        for share in SHARES:
            end_s = round(share * max(result.begun_s.values()), 1)
            if end_s < run.faults_end_s:
                variants[f"end at {share}"] = replace(run, faults_end_s=end_s)
        return variants | {kind: run.but({kind: 0}) for kind in run.faults}

    @property
    def size(self) -> str:
        return ", ".join([f"{len(self.faults)} kinds of faults", *self._times])

    @property
    def _times(self) -> list[str]:
        """The times that differ from their defaults, as ``name=value``."""
        end = [f"faults_end_s={self.faults_end_s:g}"] if self.faults and self.faults_end_s != inf else []
        return end + ([f"timeout_s={self.timeout_s:g}"] if self.timeout_s != TIMEOUT_S else [])

    @property
    def call(self) -> str:
        """The Python call that repeats this run."""
        faults = [] if set(self.faults) == set(PROGRAM_FAULTS) else [f"faults={list(self.faults)}"]
        arguments = [self.program.rpartition(":")[2], f"seeds=[{self.seed}]", *faults, *self._times]
        return f"simulate_program({', '.join(arguments)})"

    @property
    def options(self) -> str:
        """The options of ``paxos-rsm sim`` that repeat this run."""
        off = [f"{kind}=0" for kind in PROGRAM_FAULTS if kind not in self.faults]
        changes = "".join(f" --set {change}" for change in (*off, *self._times))
        return f"--program {quote(self.program)} --seed {self.seed}{changes}"
