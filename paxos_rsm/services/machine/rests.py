"""Counts the rest that a method owes after its undos, so that its callers cannot fill a member's time with them.

Every member executes every undo, so each keeps this account by itself. It delays calls, and decides no logged result.
"""

from dataclasses import field

from paxos_rsm.util.structs import mutable

REST_UNDOS = 4
"""After an undo, its method owes a rest of this many times the duration."""
OWED_S_MAX = 0.2
"""Seconds of rest that a method may owe and still run, so that an occasional quick undo affects no other call."""
REQUESTS_MAX = 4096
"""Maximum number of requests whose outcome a method's account remembers."""


@mutable
class Rest:
    ends_at: float = 0.0
    latest_s: float = 0.0
    """The rest for the latest undo alone."""
    outcomes: dict[int, bool] = field(default_factory=dict)
    """By the hash of a recent request: True if it has succeeded, and False if it has caused an undo."""

    def note_outcome(self, request_hash: int, *, is_success: bool) -> None:
        self.outcomes.pop(request_hash, None)
        self.outcomes[request_hash] = is_success
        if len(self.outcomes) > REQUESTS_MAX:
            self.outcomes = dict(list(self.outcomes.items())[REQUESTS_MAX // 2 :])


class Rests:
    def __init__(self) -> None:
        self.by_path: dict[str, Rest] = {}
        self.end_at = 0.0
        """The time from which no method owes a rest."""

    def of(self, path: str) -> Rest:
        if path not in self.by_path:
            self.by_path[path] = Rest()
        return self.by_path[path]

    def add(self, path: str, began_at: float, ended_at: float) -> None:
        """Counts an undo."""
        owed_s = self.owed_s(path, began_at)
        rest = self.of(path)
        rest.latest_s = REST_UNDOS * (ended_at - began_at)
        rest.ends_at = ended_at + owed_s + rest.latest_s
        self.end_at = max(self.end_at, rest.ends_at)

    def note_cause(self, path: str, request: bytes) -> None:
        self.of(path).note_outcome(hash(request), is_success=False)

    def owed_s(self, path: str, now: float) -> float:
        rest = self.by_path.get(path)
        return 0.0 if rest is None else max(0.0, rest.ends_at - now)
