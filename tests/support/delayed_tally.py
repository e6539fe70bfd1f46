"""A raw state machine with deadlines. It uses only what release 0.7.0 has."""

import json

from paxos_rsm.machines.base import SimpleTimedMachine

DELAY_MS = 100


class DelayedTally(SimpleTimedMachine):
    """Queries see each new total only after a deadline."""

    def __init__(self):
        self.total = self.visible = 0
        self.pending = []
        self.fired = []
        """The slot and time of each deadline, so that members differ if they disagree about one."""

    def apply(self, command, at):
        self.total += int(command)
        self.pending.append([self.time_ms + DELAY_MS, self.total])
        return b"%d" % self.total

    def next_deadline_ms(self):
        return self.pending[0][0] if self.pending else None

    def on_deadline(self, at):
        self.fired.append([at.slot, self.time_ms])
        while self.pending and self.pending[0][0] <= self.time_ms:
            _, self.visible = self.pending.pop(0)

    def query(self, request):
        """Returns the visible total once it has reached the requested one."""
        return b"%d" % self.visible if self.visible >= int(request or 0) else b""

    def dump(self):
        tally = [self.total, self.visible, self.pending, self.fired]
        return json.dumps([self.cluster_version, self.time_ms, tally]).encode()

    def load(self, state):
        self.cluster_version, self.time_ms, tally = json.loads(state)
        self.total, self.visible, self.pending, self.fired = tally
