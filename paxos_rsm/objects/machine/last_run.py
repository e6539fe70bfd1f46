"""What a server remembers of the class that it ran before."""

from collections.abc import Collection, Sequence

from paxos_rsm.util.structs import record


@record
class LastRun:
    """How a class differs from the one that this server ran before. Only the logs without effects depend on it."""

    title: str = ""
    """The class, as ``module.Class``."""
    stopped: bool = False
    """Whether a snapshot contains every command that the earlier class has executed."""
    changed: Sequence[str] = ()
    """The methods and constants that have changed or are gone, as ``module.Class.name``."""
    added: Collection[str] = ()
    """The names that the earlier class lacked."""
    form_number: int | None = None
    """The hash of the earlier class's form, if it was recorded."""
    accepts_changes: bool = False
    """Whether changed commands may replay the log."""
