"""A workload for ``examples/locks.py``: it draws commands and checks the answers.

See docs/keys/testing.md.
"""

from random import Random

OWNERS = ("anna", "bert", "carla")


class LockWorkload:
    """Three owners and two locks. Checks each answer against the present holders of the locks."""

    def __init__(self) -> None:
        self.holders: dict[str, str] = {}

    def command(self, rnd: Random, client: int, number: int) -> bytes:
        """Returns a command. It only uses ``rnd``, so that the seed repeats it."""
        return f"{rnd.choice(['acquire', 'release'])} {self.lock(rnd)} {rnd.choice(OWNERS)}".encode()

    def query(self, rnd: Random) -> bytes:
        """Returns a query for the holder of a lock."""
        return self.lock(rnd).encode()

    def lock(self, rnd: Random) -> str:
        """Returns the name of a lock."""
        return rnd.choice(["door", "gate"])

    def answered(self, command: bytes, result: bytes) -> None:
        """Called for every command, in the order of the log. If it raises, the seed fails."""
        verb, lock, owner = command.decode().split(" ")
        if result == b"yours":
            self.expect(lock, self.holders.setdefault(lock, owner), owner)
        elif verb == "release" and not result.startswith(b"error"):
            self.expect(lock, self.holders.pop(lock, ""), owner)
            if result != b"free":
                self.holders[lock] = result.decode().removeprefix("given to ")

    def queried(self, request: bytes, result: bytes) -> None:
        """Called for queries that were answered after all previous commands."""
        self.expect(request.decode(), self.holders.get(request.decode(), ""), result.decode())

    def expect(self, lock: str, holder: str, told: str) -> None:
        """Checks the holder of a lock."""
        if holder != told:
            raise AssertionError(f"the {lock} is held by {holder or 'nobody'}, not by {told or 'nobody'}")
