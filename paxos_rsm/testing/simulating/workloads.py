"""Turns each form of workload that ``simulate`` accepts into a factory of ``CommandWorkload`` objects."""

import copy
from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.server.bootstrap.machine_loading import is_replicated
from paxos_rsm.services import is_service
from paxos_rsm.testing.simulating.drawn_requests import DrawnRequests


def maker_of(workload: Any, examples: Sequence[str] = ()) -> Callable[[], Any]:
    """Returns a function that makes a new workload for each seed, so that no state passes from one seed to the next.

    ``workload`` may also be the class of a replicated object or of a service. Its methods are then called with drawn
    arguments. Raises ConfigError if it is no workload at all.
    """
    if is_replicated(workload):
        # Imported late, because only replicated objects need their package.
        from paxos_rsm.testing.simulating.drawn_calls import DrawnCalls

        return partial(DrawnCalls, workload)
    if is_service(workload):
        return partial(DrawnRequests, workload, examples)

    has_command = callable(getattr(workload, "command", None))
    if isinstance(workload, type):
        if has_command:
            return workload
        raise ConfigError(
            f"{workload.__qualname__} is not a workload: it has no command(rnd, client, number)"
        )
    if has_command:
        return partial(_copy_of, workload)
    if callable(workload):
        return partial(_FunctionWorkload, workload)
    raise ConfigError(
        f"{workload!r} is not a workload: give a function that draws a command, (random.Random) -> bytes, or an "
        "object with command(rnd, client, number)"
    )


def _copy_of(workload: Any) -> Any:
    try:
        return copy.deepcopy(workload)
    except Exception as error:
        raise ConfigError(
            f"the workload {workload!r} cannot be copied ({type(error).__name__}: {error}), but each seed "
            "needs a separate one: give its class"
        ) from error


class _FunctionWorkload:
    def __init__(self, function: Callable[[Random], bytes]) -> None:
        self._function = function

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        return self._function(rnd)
