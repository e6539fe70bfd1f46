"""The releases of a service with scheduled commands and a task. Its state has a history, which the model reads."""

from importlib import import_module

from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from paxos_rsm.services.machine.scheduling.decorators import NEVER_MS
from paxos_rsm.testing.engine.loop import here
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package errands;
service Errands {
  rpc Place(Errand) returns (Errand);
}
message Errand {
  string name = 1;        // unique, and the argument of the call that it schedules
  string verb = 2;        // plan, move, cancel, replace or fail
  string method = 3;      // ring or send
  string key = 4;
  uint32 after_ms = 5;
  string habit = 6;       // what `ring` does besides ringing
  string odd_member = 7;  // it alone schedules a call, which no result shows
  bytes padding = 8;
}
"""
PLACE = "/errands.Errands/Place"
RING, SEND = "ring", "send"
KEYS = "abcd"
ODD_KEY = "odd"
DEBRIS = "debris"
"""What only a failing step stores or schedules."""
FAILS_ONCE, NEEDS_FIX, SENDS, CANCELS = "fails once", "needs a fix", "sends", "cancels"
"""The habits."""
FIXED_VERSION = 2
PERIODS_MS = {"tick": 2000, "chime": 60_000}
TIMEOUT_S = 2
"""It is below the grace period of a stop."""
CONCURRENCY = 3

stubs = compiled("errands", PROTO)
Errand = import_module("errands_pb2").Errand


class Errands(ServiceMachine, stubs.ErrandsServicer):
    """No response depends on the state. So an undo cannot notice by itself that it has lost a call."""

    history: list[tuple] = []  # noqa: RUF012
    """Each entry has the name of a method of ErrandsModel, the logged time, and the other arguments."""
    placed: set[str] = set()  # noqa: RUF012

    def Place(self, errand, context):
        if errand.name in self.placed:
            return Errand()
        self.placed.add(errand.name)
        if errand.odd_member == here().machine.name:
            self.ring.schedule(DEBRIS, after=86_400, key=ODD_KEY)
        if errand.verb == "fail":
            self.ruin()
        if errand.verb == "move":
            self.move(errand.method, errand.key, errand.after_ms)
        if errand.verb in ("cancel", "replace"):
            self.cancel(errand.method, errand.key)
        if errand.verb in ("plan", "replace"):
            self.plan(errand.method, errand.name, errand.key, errand.after_ms, errand.habit)
        return Errand()

    @scheduled
    def ring(self, name: str, habit: str = "", fails_until_ms: int = 0, fails_in_version: int = 0):
        self.note("ring", name)
        if self.time_ms < fails_until_ms and self.code_version == fails_in_version:
            self.ruin()
        if habit == SENDS:
            self.plan(SEND, f"{name}+", "", 0, "")
        if habit == CANCELS:
            for key in KEYS:
                self.cancel(RING, key)

    @task(timeout=TIMEOUT_S, backoff=[0.1, 0.5], concurrency=CONCURRENCY)
    def send(self, call: TaskCall, name: str):
        self.count.schedule(name, call.id, call.attempt)

    @scheduled
    def count(self, name: str, call_id: str, attempt: int):
        self.note("count", name, call_id, attempt)

    @scheduled(every=PERIODS_MS["tick"] / 1000)
    def tick(self):
        self.note("repeat", "tick")

    @scheduled(every="* * * * *", tz="UTC")
    def chime(self):
        self.note("repeat", "chime")

    def note(self, kind, *details):
        self.history.append((kind, self.time_ms, *details))

    def plan(self, method, name, key, after_ms, habit):
        args = [name, habit] if method == RING else [name]
        if habit == FAILS_ONCE:
            args += [self.time_ms + after_ms + 1000, self.code_version]
        elif habit == NEEDS_FIX:
            args += [NEVER_MS, FIXED_VERSION - 1]
        try:
            getattr(self, method).schedule(*args, after=after_ms / 1000, key=key or None)
        except ValueError:
            self.note("refuse", method, key)
        else:
            self.note("plan", method, name, key, after_ms, habit)

    def move(self, method, key, after_ms):
        """A task only moves to the present, because a begun one would otherwise get a successor with its name."""
        entry = pending_calls(self, method).get(key)
        if entry is None:
            return
        if method == SEND:
            after_ms = 0
        parameters = getattr(type(self), method).parameters
        args = [entry["args"][each] for each in parameters if each in entry["args"]]
        getattr(self, method).schedule(*args, after=after_ms / 1000, key=key)
        self.note("move", method, key, after_ms, entry.get("attempts", 0))

    def cancel(self, method, key):
        attempts = pending_calls(self, method).get(key, {}).get("attempts", 0)
        self.note("cancel", method, key, getattr(self, method).cancel(key), attempts)

    def ruin(self):
        self.note(DEBRIS)
        self.ring.schedule(DEBRIS)
        self.send.schedule(DEBRIS)
        for key in KEYS:
            self.ring.cancel(key)
            self.send.cancel(key)
        raise KeyError


def pending_calls(service, method):
    return vars(service)[method]


def count_upgrade(state):
    return state | {"upgrades": state.get("upgrades", 0) + 1}


class FixedErrands(Errands):
    code_version = FIXED_VERSION
    migrations = {FIXED_VERSION: count_upgrade}  # noqa: RUF012
    upgrades: int = 0


class LastErrands(FixedErrands):
    """The pending calls of ``send`` lack its new parameter."""

    code_version = 3

    @task(timeout=TIMEOUT_S, backoff=[0.2], concurrency=CONCURRENCY)
    def send(self, call: TaskCall, name: str, suffix: str = ""):
        self.count.schedule(name + suffix, call.id, call.attempt)


RELEASES = {
    cls.code_version: type("Errands", (cls,), {"__module__": __name__})
    for cls in (Errands, FixedErrands, LastErrands)
}
"""By version. All have the same name, because a server refuses another class."""
