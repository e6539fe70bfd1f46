"""A service with a scheduled command and a task, for the tests of the tools that show or copy their calls."""

import asyncio
from pathlib import Path

from paxos_rsm.grpcio import ServiceMachine, TaskCall, scheduled, task
from paxos_rsm.services.machine.service_machine import local_state_of
from tests.support.till import Entry, stubs


class Outbox(ServiceMachine, stubs.TillServicer):
    """``Add`` sends to the file in ``note``. With ``cents``, it instead books its note after so many seconds."""

    booked: list[str] = []  # noqa: RUF012

    def Add(self, request, context):
        if request.cents:
            self.book.schedule(request.note, after=request.cents)
        else:
            self.send.schedule(request.note, key=request.note)
        return Entry()

    def Get(self, request, context):
        return Entry(cents=len(self.booked))

    @scheduled
    def book(self, note: str):
        if note == "bad":
            raise KeyError(note)
        self.booked.append(note)

    @task(timeout=600, backoff=[0.1], concurrency=1)
    def send(self, call: TaskCall, path: str):
        Path(path).write_text(call.id)
        self.book.schedule("sent")


class InlineWorkers:
    """Runs attempts on the event loop, which may be simulated. An attempt for the path ``hang`` never ends."""

    def run(self, attempt, ended):
        if attempt.args["path"] != "hang":
            asyncio.get_running_loop().call_soon(ended, attempt, attempt.run())

    def close(self):
        pass


def without_threads(cls=Outbox):
    machine = cls()
    local_state_of(machine).new_workers = InlineWorkers
    return machine
