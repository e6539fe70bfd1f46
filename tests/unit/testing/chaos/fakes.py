"""A cluster that only records what is done to it."""

import json
from types import SimpleNamespace

from paxos_rsm.testing.local.errors import LocalClusterError


class FakeServer:
    """A server that is running or not. It gets a new process id at each start."""

    def __init__(self, name, done):
        self.name, self._done = name, done
        self.endpoint = self.direct_endpoint = f"{name}:2379"
        self.running, self.pid = True, 100 * int(name[1:])
        self.returncode = None
        self.ends_by_sigterm_with = 0
        self.faults = _Noting(f"{name}.faults", done)
        self.faults.syncs_failed = 0

    def _note(self, what):
        self._done.append(f"{what} {self.name}")

    def kill(self):
        self._note("kill")
        self.running, self.returncode = False, -9

    def start(self):
        if self.running:
            raise LocalClusterError(f"{self.name} is running already")
        self._note("start")
        self.running, self.returncode, self.pid = True, None, self.pid + 1

    def stop(self):
        self._note("stop")

    def cont(self):
        if not self.running:
            raise LocalClusterError(f"{self.name} is not running")
        self._note("cont")

    def request_end(self):
        self._note("ask to end")

    def terminate(self):
        self._note("terminate")
        self.running, self.returncode = False, self.ends_by_sigterm_with
        return self.ends_by_sigterm_with

    def wait(self):
        if self.running:
            raise LocalClusterError(f"{self.name} is still running")

    def fill_disk(self):
        self._note("fill")

    def free_disk(self):
        self._note("free")

    def describe_end(self):
        return f"ended with exit code {self.returncode}"

    def log(self):
        return "first line\nlast line"


class _Noting(SimpleNamespace):
    """Accepts and records calls of any method."""

    def __init__(self, name, done):
        super().__init__(name=name, done=done)

    def __getattr__(self, what):
        def call(*given, **named):
            told = [*map(str, given), *(f"{key}={value}" for key, value in named.items())]
            self.done.append(f"{self.name}.{what}({', '.join(told)})")

        return call


class FakeCluster:
    """Servers n1, n2, ... ``done`` lists all calls in order."""

    def __init__(self, size=5):
        self.done = []
        self.servers = {f"n{number}": FakeServer(f"n{number}", self.done) for number in range(1, size + 1)}
        self.links = _Noting("links", self.done)

    names = property(lambda self: list(self.servers))

    def __getitem__(self, name):
        return self.servers[name]

    def __iter__(self):
        return iter(self.servers.values())

    def __len__(self):
        return len(self.servers)


def events_of(recorder):
    return [json.loads(line) for line in recorder.events_path.read_text().splitlines()]
