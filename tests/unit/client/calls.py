"""Short methods for the calls of a session, and a state machine that records them."""

from paxos_rsm.machines.base import StateMachine

LONG_S = 30.0
"""Seconds of a deadline that must not expire."""
SHORT_S = 0.2


def raw(name):
    """Returns a command that a Journal keeps unchanged."""
    return f"raw:{name}".encode()


class Journal(StateMachine):
    """Keeps its commands. A result is the command behind its number, and a query returns the number of commands."""

    def __init__(self):
        self.commands = []

    def apply(self, command, at):
        self.commands.append(command)
        return b"%d %s" % (len(self.commands), command)

    def query(self, request):
        if request == b"bad:":
            raise ValueError("this query always fails")
        return b"%d" % len(self.commands)

    def snapshot(self):
        return list(self.commands)

    def restore(self, chunks):
        self.commands = list(chunks)

    def digest(self):
        return b"%d" % len(self.commands)


class Caller:
    """A session with short calls."""

    def __init__(self, session):
        self.session = session

    def submit(self, name, timeout_s=LONG_S):
        return self.session.submit(raw(name), timeout_s, needs_store=False)

    def query(self, serializable=False, timeout_s=LONG_S, request=b"raw:"):
        return self.session.query(request, serializable, timeout_s)
