"""A state machine whose commands take a given time."""

import time

from examples.counter import Counter


class Busy(Counter):
    """A Counter that blocks the server for as many milliseconds as it adds."""

    def apply(self, command, at):
        end = time.monotonic() + (int(command) / 1000 if command.isdigit() else 0)
        while time.monotonic() < end:
            time.sleep(0.01)  # a server that computes nothing at all counts as hung
        return super().apply(command, at)
