"""A replicated lock service. When a lock is released, the client that has waited longest gets it.

``examples/wrong_locks.py`` is the same with a bug. docs/keys/testing.md shows how ``simulate`` finds it.
"""

import json

from paxos_rsm.machines.base import Position, SimpleMachine


class Locks(SimpleMachine):
    """Executes ``acquire LOCK OWNER`` and ``release LOCK OWNER``. Waiting owners get a lock in their order."""

    def __init__(self) -> None:
        self.holders: dict[str, str] = {}
        self.waiting: dict[str, list[str]] = {}

    def apply(self, command: bytes, at: Position) -> bytes:
        """Executes one command. Returns an error for invalid input; it must not raise."""
        match command.decode("latin-1").split(" "):
            case ["acquire", lock, owner]:
                return self.acquire(lock, owner)
            case ["release", lock, owner]:
                return self.release(lock, owner)
        return b"error: use acquire LOCK OWNER or release LOCK OWNER"

    def acquire(self, lock: str, owner: str) -> bytes:
        """Takes the lock, or waits for it."""
        if self.holders.setdefault(lock, owner) == owner:
            return b"yours"
        waiting = self.waiting.setdefault(lock, [])
        if owner not in waiting:
            waiting.append(owner)
        return b"wait"

    def release(self, lock: str, owner: str) -> bytes:
        """Gives the lock to the owner that has waited longest, if there is one."""
        if self.holders.get(lock) != owner:
            return b"error: not yours"
        if not self.waiting.get(lock):
            del self.holders[lock]
            return b"free"
        self.holders[lock] = self.waiting[lock].pop(0)
        return b"given to " + self.holders[lock].encode("latin-1")

    def query(self, request: bytes) -> bytes:
        """Returns the holder of a lock."""
        return self.holders.get(request.decode("latin-1"), "").encode("latin-1")

    def dump(self) -> bytes:
        """Returns the whole state, for snapshots and digests."""
        waiting = {lock: owners for lock, owners in self.waiting.items() if owners}
        return json.dumps([self.holders, waiting], sort_keys=True).encode()

    def load(self, state: bytes) -> None:
        """Restores the state that ``dump`` returned."""
        self.holders, self.waiting = json.loads(state)
