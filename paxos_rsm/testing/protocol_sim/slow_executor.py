"""An executor that behaves like a worker process: it answers later, and sometimes only for the first jobs.

Unless the scenario is ``embedded``, it runs the worker's code on a persistent copy of the objects.
"""

from asyncio import TimerHandle, get_running_loop
from collections.abc import Callable

from paxos_rsm.machines.effects import RoundStart
from paxos_rsm.objects.machine.copies import DECODE_REQUEST, CopyFeed, Machines, ObjectCopies
from paxos_rsm.objects.machine.executor import Executor, Job, Objects, Ran, Speculation
from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.host import Host
from paxos_rsm.testing.protocol_sim.scenario import TICK_UNITS, UNIT_S

KILLED = 0.04
"""Share of the rounds in which the worker is killed, while there are faults."""
CUT_SHORT = 0.15
"""Share of the rounds that may end before their last job."""
DELAYS_UNITS = (0, 0, 1, 30, 30, 100, TICK_UNITS // 2)
"""Maximum durations of a round. One of them is drawn for each round."""


class SlowExecutor(Executor):
    def __init__(
        self, host: Host, boot_count: int, objects: Machines, new_objects: Callable[[], Machines]
    ) -> None:
        """``new_objects`` returns empty machines of the same classes as the server's ``objects``."""
        self._feed = CopyFeed(objects)
        self._new_objects = new_objects
        self._copies: ObjectCopies | None = None
        self._host, self._env = host, host.env
        self._random = host.env.rng_for(f"executor {host.number} {boot_count}")
        self._answer: TimerHandle | None = None

    def run(
        self, objects: Objects, jobs: list[Job], start: RoundStart, done: Callable[[list[Ran]], None]
    ) -> None:
        """Runs all jobs or only the first ones, and reports their outcomes after a random delay."""
        rnd = self._random
        count = rnd.randint(1, len(jobs)) if rnd.random() < CUT_SHORT else len(jobs)
        delay_units = max(rnd.randint(0, rnd.choice(DELAYS_UNITS)), self._host.on_round(count))

        def answer(outcomes: list[Ran]) -> None:
            self._env.count("round" if len(outcomes) == len(jobs) else "round cut short")
            if len(outcomes[-1].effect) > start.bytes_max:
                self._env.count("effect in parts")
            if delay_units:
                self._answer = get_running_loop().call_later(delay_units * UNIT_S, done, outcomes)
            else:
                done(outcomes)

        if self._host.scenario.embedded:
            super().run(objects, jobs[:count], start, answer)
            return
        if self._host.loses_workers and rnd.random() < KILLED:
            self._ask_worker(jobs[:count], start)  # its answer is lost
            self._host.count("worker killed")
            self._stop_worker()
        answer(self._ask_worker(jobs[:count], start))

    def _ask_worker(self, jobs: list[Job], start: RoundStart) -> list[Ran]:
        """Runs a round on the copy. Raises Broken unless the copy has the content of the applied state before it."""
        if self._feed.is_outdated:
            self._stop_worker()
        copies = self._copies = self._copies or ObjectCopies(self._new_objects())
        messages = self._feed.messages(jobs, start)
        request = DECODE_REQUEST(next(messages))
        copies.update(request, messages.__next__)
        for name, applied in self._feed.loaded.items():
            if copies.objects[name].digest() != applied.digest():
                raise Broken("copy", f"the worker of n{self._host.number} has another {name} than its server")
        return Speculation(copies.objects, lambda job: None).run(request.jobs, request.start)

    def _stop_worker(self) -> None:
        self._feed.close()
        self._copies = None

    def stop(self) -> None:
        self._stop_worker()
        if self._answer is not None:
            self._answer.cancel()
