"""A job queue with visibility timeouts, and a worker that waits for jobs.

::

    paxos-rsm cluster --machine examples.work_queue:WorkQueue
    python -m examples.work_queue               # start any number of workers
    paxos-rsm submit "put resize cat.png"
    paxos-rsm query counts

- ``put TEXT`` adds a job, and returns its number.
- ``take MS`` returns ``NUMBER TEXT``, or nothing if no job is ready. The job is then hidden for MS milliseconds.
- ``done NUMBER`` removes a job. Otherwise it returns to the queue, so a job may run twice and must be idempotent.
"""

import json
import sys
import time
from collections import OrderedDict
from collections.abc import Callable
from contextlib import suppress

from paxos_rsm import Client, DeadlineExceeded, Unavailable, UnknownOutcome
from paxos_rsm.machines.base import Position, SimpleTimedMachine


class WorkQueue(SimpleTimedMachine):
    """Invariant: each unfinished job is either in ``ready`` or in ``taken``."""

    code_version = 2
    oldest_compatible_version = 1

    def __init__(self) -> None:
        self.count = 0
        self.ready: OrderedDict[str, str] = OrderedDict()
        """The text of each job that a worker can take, by its number."""
        self.taken: dict[str, tuple[int, str]] = {}
        """The deadline and the text of each hidden job. There is about one for each worker, so a scan is fast."""

    def next_deadline_ms(self) -> int | None:
        return min((deadline_ms for deadline_ms, _ in self.taken.values()), default=None)

    def on_deadline(self, at: Position) -> None:
        for number, (deadline_ms, text) in list(self.taken.items()):
            if deadline_ms <= self.time_ms:
                del self.taken[number]
                self.ready[number] = text

    def apply(self, command: bytes, at: Position) -> bytes:
        verb, _, argument = command.partition(b" ")
        if verb == b"put" and argument:
            self.count += 1
            if self.cluster_version >= 2:  # a restore sets the count back, but not the clock
                self.count = max(self.count, self.time_ms * 1000)
            self.ready[str(self.count)] = argument.decode("latin-1")  # keeps any bytes through JSON
            return b"%d" % self.count
        match command.split():
            case [b"take", digits] if digits.isdigit() and len(digits) <= 12:
                if not self.ready:
                    return b""
                number, text = self.ready.popitem(last=False)
                self.taken[number] = self.time_ms + int(digits), text
                return f"{number} {text}".encode("latin-1")
            case [b"done", digits] if digits.isdigit():
                job = self.taken.pop(digits.decode(), None) or self.ready.pop(digits.decode(), None)
                return b"ok" if job else b"error: no such job"
        return b"error: expected put TEXT, take MS or done NUMBER"

    def query(self, request: bytes) -> bytes:
        match request.strip():
            case b"ready":
                return b"yes" if self.ready else b""  # an empty answer lets the query wait
            case b"counts":
                return b"%d ready, %d taken" % (len(self.ready), len(self.taken))
        return b"error: expected ready or counts"

    def dump(self) -> bytes:
        return json.dumps([self.cluster_version, self.time_ms, self.count, self.ready, self.taken]).encode()

    def load(self, state: bytes) -> None:
        self.cluster_version, self.time_ms, self.count, ready, self.taken = json.loads(state)
        self.ready = OrderedDict(ready)


def work(client: Client, handle: Callable[[bytes], object], visibility_ms: int = 30_000) -> None:
    """Handles jobs until ``handle`` raises. ``visibility_ms`` should exceed the time that a job takes."""
    while True:
        try:
            if client.query(b"ready", wait_s=30) and (job := client.submit(b"take %d" % visibility_ms)):
                number, _, text = job.partition(b" ")
                handle(text)
                client.submit(b"done " + number)
        except (Unavailable, DeadlineExceeded, UnknownOutcome) as error:
            print(f"retrying: {error}", file=sys.stderr)  # a job that was taken returns at its deadline
            time.sleep(1)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt), Client() as connected:
        work(connected, lambda text: print(text.decode(errors="replace"), flush=True))
