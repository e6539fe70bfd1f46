"""Servers with different versions of a class agree after each entry of the log, whatever is installed and restarted.

This runs only the state machines, thousands of times faster than ``tests/campaigns/programs/upgrades.py``.
"""

import re
from random import Random

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.server.bootstrap.machine_loading import as_machine, load_store
from tests.campaigns.programs.class_versions import REFUSED, REFUSED_TYPES, draw_versions
from tests.support.forms import short_or_long
from tests.unit.objects.rounds import EffectMember, as_released

pytestmark = [pytest.mark.slow, pytest.mark.nightly_long_form]

DAY_MS = 1_800_000_000_000
SLOTS = 60
CALL_PREFIXES = {"": b"", "jobs": b"\0jobs\0", "jobs/": b"\0jobs/%d\0"}
"""How the servers have the object, and how its calls begin."""


class Server(EffectMember):
    """A member with a version of the class."""

    def __init__(self, place, cls, has_effects):
        def make():
            machine = load_store({place: self.cls}) if place else as_machine(self.cls())
            return machine if has_effects else as_released(machine)

        self.cls = cls
        super().__init__(make)

    def execute(self, entry):
        """Returns only the outcomes of failed commands, because the messages depend on the version."""
        answers, digest = super().execute(entry)
        return [answer[:1] if answer[0] > 1 else answer for answer in answers], digest


class Cluster:
    """Three servers that apply one log, and random versions of a class to install on them."""

    def __init__(self, seed, has_effects):
        self.has_effects = has_effects
        self.rnd = Random(seed)
        self.place = self.rnd.choice(list(CALL_PREFIXES))
        self.versions = draw_versions(self.rnd, REFUSED_TYPES if has_effects else REFUSED)
        self.servers = [Server(self.place, self.versions.good[0], has_effects) for _ in range(3)]
        self.log = []
        self.timers = {}
        self.old_slots = self.rnd.choice([0, 0, 5])
        """Slots in which another server runs a release that does not compare classes."""

    @property
    def has_form(self):
        machine = self.servers[0].machine
        return getattr(machine, "objects", {"": machine})[self.place].stored.form.content is not None

    def notice(self):
        """Returns what a server puts before its commands. At times a member is down."""
        caller, *others = self.rnd.sample(self.servers, 3)
        down = self.rnd.random() < 0.2 and not self.old_slots
        old = {0} if len(self.log) < self.old_slots else set()
        forms = {
            timer: {other.machine.forms[timer] for other in others} | ({None} if down else old)
            for timer in caller.machine.forms
        }
        versions = {
            timer: 0 if down else min(each.machine.versions[timer] for each in self.servers)
            for timer in caller.machine.versions
        }
        now = Timeout(CLOCK, DAY_MS + 100 * len(self.log))
        return [now, *caller.machine.announcements(versions, lambda: forms)]

    def command(self):
        cls, rnd = self.rnd.choice(self.versions.good), self.rnd
        name = rnd.choice([name for name in ("add", "add_1", "mark", "forget", "keep") if hasattr(cls, name)])
        client = rnd.randrange(3)
        arguments = (client,) if name == "forget" else (client, len(self.log) + 1)
        if name == "keep":
            arguments = self.drawn_job(definition_of(cls).methods["keep"].function.__globals__, client)
        start = CALL_PREFIXES[self.place]
        start = start % client if b"%" in start else start
        method = definition_of(cls).methods[name]
        is_new = self.servers[0].machine.objects[self.place].has_effects and len(self.log) % 3
        return start + (method if is_new else method.old).call(arguments, {})

    def drawn_job(self, types, client):
        """Returns arguments with values that servers with an earlier version do not know."""
        job, note, rnd = types["Job"], types["Note"], self.rnd
        more = {"priority": 9} if hasattr(job, "priority") and rnd.random() < 0.5 else {}
        size = {"size": rnd.randrange(3)} if hasattr(note, "size") else {}
        notes = frozenset(note(str(rnd.randrange(9)), **size) for _ in range(3))
        return job(client, rnd.randrange(3), rnd.choice(list(types["Colour"])), **more), notes

    def step(self):
        """Commits either some expired timers, or a version notice and a few commands."""
        if due := [Timeout(*timer) for timer in self.timers.items() if self.rnd.random() < 0.2]:
            self.commit(due)
            for timeout in due:
                self.timers.pop(timeout.timer, None)
        else:
            self.commit(self.notice())
            self.commit([self.command() for _ in range(self.rnd.randint(1, 3))])

    def commit(self, work):
        """Logs commands or timeouts, and asserts that all servers give the same answers."""
        self.log.append(self.rnd.choice(self.servers).lead(work))
        found = [server.execute(self.log[-1]) for server in self.servers]
        assert found == found[:1] * len(found), found
        for server in self.servers:
            self.timers |= {each.timer: each.armed for each in server.machine.take_timers()}
        if self.rnd.random() < 0.3:
            self.rnd.choice(self.servers).keep()

    def install(self, server, cls):
        """Restarts a server with a version. If it refuses it, it gets the newest one."""
        server.cls = cls
        server.snapshot = self.rnd.choice([server, server, *self.servers]).snapshot
        try:
            server.restart(self.log)
        except MachineFailed as error:
            self.check_refusal(cls, str(error))
            self.install(server, self.versions.good[-1])
        else:
            assert cls is not self.versions.wrong, "the wrong version was accepted"

    def check_refusal(self, cls, message):
        """Asserts that a server refused a version for a legitimate reason."""
        assert cls is not self.versions.good[-1], message
        assert re.match(r"(Jobs?|Colour|Note|Place)\.|LIMIT|a timer calls|the stored|this class", message), (
            message
        )
        assert cls is not self.versions.wrong or self.versions.refusal in message, message


@pytest.mark.parametrize("first", range(0, short_or_long(10, 500), 10))
@pytest.mark.parametrize("has_effects", [True, False])
def test_servers_agree_through_random_deployments(first, has_effects):
    for seed in range(first, first + 10):
        cluster = Cluster(seed, has_effects)
        try:
            run_deployments(cluster)
        except BaseException as error:
            error.add_note(f"seed {seed}, {cluster.place!r}, {cluster.versions}")
            raise


def run_deployments(cluster):
    """Starts with the first version, installs random versions between calls, and ends with the newest one."""
    rnd, good = cluster.rnd, cluster.versions.good
    while len(cluster.log) <= cluster.old_slots or not cluster.has_form:
        cluster.step()
        cluster.install(rnd.choice(cluster.servers), good[0])
    for server in cluster.servers:  # which would refuse to repeat older entries with another class
        server.keep()
    for _ in range(SLOTS):
        cluster.step()
        if rnd.random() < 0.3:
            cls = rnd.choice([*good, good[-1], cluster.versions.wrong])
            cluster.install(rnd.choice(cluster.servers), cls)
    for server in cluster.servers:
        cluster.install(server, good[-1])
    for _ in range(5):
        cluster.step()
    assert len({server.machine.digest() for server in cluster.servers}) == 1
