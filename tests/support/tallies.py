"""Two versions of a raw state machine. They use only what release 0.5.0 has."""

from paxos_rsm.machines.base import VERSION, SimpleMachine


class Tally(SimpleMachine):
    total = 0

    def apply(self, command, at):
        self.total += int(command)
        return b"%d" % self.total

    def query(self, request):
        return b"%d" % self.total

    def dump(self):
        return b"%d" % self.total

    def load(self, state):
        self.total = int(state)


class TimedTally(Tally):
    def take_timers(self):
        return ()

    def is_armed(self, timer):
        return False

    def time_out(self, timeouts, at):
        pass


class SecondTally(TimedTally):
    def __init__(self):
        self.versions = {VERSION: 2}
