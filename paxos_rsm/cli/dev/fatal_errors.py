"""Tells the user of ``paxos-rsm dev`` why the worker cannot start or continue."""

from paxos_rsm.cli.dev.stub_advice import advice_for
from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.errors import ConfigError, MachineFailed, PaxosRsmError
from paxos_rsm.util.tracebacks import users_traceback

WOULD_STOP_CLUSTER = (
    "This would stop every member of a cluster. It runs again after a save, unless you start with --fresh"
)


def say_fatal_error(error: BaseException, *, has_stub_command: bool) -> None:
    """Prints the traceback if the user's code has raised the error, and otherwise only our message."""
    users_error = _users_error_in(error)
    if users_error is None:
        say(f"Error: {error}")
        return
    for line in users_traceback(users_error):
        say(line)
    if isinstance(error, MachineFailed):
        say(WOULD_STOP_CLUSTER)
    elif isinstance(users_error, ImportError):
        advice = advice_for(users_error, has_stub_command=has_stub_command)
        if advice is not None:
            say(advice)


def _users_error_in(error: BaseException) -> BaseException | None:
    """Returns the exception that the user's code has raised, or None if the error is the server's own."""
    if isinstance(error, ConfigError | MachineFailed):  # the server wraps the user's exceptions in these
        return error.__cause__
    is_from_replay = hasattr(error, "__notes__")  # the replay adds a note that names the call
    if isinstance(error, PaxosRsmError) and not is_from_replay:
        return None
    return error
