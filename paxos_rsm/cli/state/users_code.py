"""Runs the class that ``--machine`` names, and turns its failures into the exit code 1."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.output import print_users_traceback
from paxos_rsm.cli.state.progress import progress
from paxos_rsm.errors import ConfigError, MachineFailed
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.server.bootstrap.machine_loading import load_machine
from paxos_rsm.testing.inspection.saved_state import SEE_STORE_COMMANDS


def new_machine(name: str) -> StateMachine:
    """Creates an instance. Raises ConfigError if the name is wrong, and Failure if the code fails."""
    with running_users_code(f"importing {name}"):
        machine = load_machine(name)
    if interfaces_of(machine).effects is not None:
        raise ConfigError(f"--machine {name} is a replicated object. {SEE_STORE_COMMANDS}")
    return machine


@contextmanager
def running_users_code(activity: str) -> Iterator[None]:
    """Sends the prints of the user's code to standard error, because a program may read our output."""
    try:
        with progress(activity), redirect_stdout(sys.stderr):
            yield
    except ConfigError as error:
        if error.__cause__ is None:
            raise
        print_users_traceback(error.__cause__)
        raise Failure(str(error)) from None
    except MachineFailed as error:
        if error.__cause__ is not None:
            print_users_traceback(error.__cause__)
        raise Failure(f"this code cannot continue from this state: {error}") from None
    except SystemExit as error:  # its exit code 0 would pass a check in CI
        raise Failure(f"the code raised {error!r} while {activity}") from None
