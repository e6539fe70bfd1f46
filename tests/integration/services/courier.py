"""A service whose task runs in the real threads of a member. A request is the name of a file, and what to do."""

import contextvars
import decimal
import multiprocessing
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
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
        if how == "pools":
            child = multiprocessing.get_context("spawn").Process(target=time.sleep, args=[3600])
            child.start()
            ThreadPoolExecutor().submit(threading.Event().wait)
            Path(file).write_text("begun")
            child.join()
        with Path(file).open("a") as attempts:
            print(call.id, os.getpid(), file=attempts)
        if how == "crash" and call.attempt == 1:
            os.kill(os.getpid(), signal.SIGKILL)
        if how == "crash":
            how = "again" if call.error else "first"
        if how == "context":
            how = f"{MARK.get()}-{time.time_ns() != time.time_ns()}"
            how += f"-{decimal.getcontext().prec}"
            MARK.set("dirty")
            decimal.getcontext().prec += 1
        self.note.schedule(how)

    @scheduled
    def note(self, text: str):
        self.seen.append(text)
