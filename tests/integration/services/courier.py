"""A service whose task runs in the real threads of a member. A request is the name of a file, and what to do."""

import contextvars
import os
import signal
import threading
import time
from pathlib import Path

from paxos_rsm.grpcio import ServiceMachine, TaskCall, caller_of, scheduled, task
from tests.support.vault import Order, stubs

MARK = contextvars.ContextVar("mark", default="clean")


class Courier(ServiceMachine, stubs.VaultServicer):
    seen: list[str] = []  # noqa: RUF012

    def Do(self, request, context):
        self.deliver.schedule(*request.text.split())
        return request

    def DoOther(self, request, context):
        self.deliver.schedule(request.text, caller_of(context))
        return request

    def Ask(self, request, context):
        return Order(text=" ".join(self.seen))

    @task(timeout=1, backoff=[0.01], concurrency=1)
    def deliver(self, call: TaskCall, file: str, how: str):
        with Path(file).open("a") as attempts:
            print(call.id, os.getpid(), file=attempts)
        if how == "crash" and call.attempt == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        if how == "crash":
            how = "again" if call.error else "first"
        if how == "hang":
            threading.Event().wait()
        if how == "context":
            how = f"{MARK.get()}-{time.time_ns() != time.time_ns()}"
            MARK.set("dirty")
        self.note.schedule(how)

    @scheduled
    def note(self, text: str):
        self.seen.append(text)
