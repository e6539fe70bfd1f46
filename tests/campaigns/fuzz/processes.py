"""Runs the targets in several processes. Each has limits that no decoder should reach."""

import multiprocessing
import resource
import signal
import sys
import time
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from itertools import islice

from tests.campaigns.fuzz.runner import CHUNK, Report, TooSlow, run_chunk
from tests.campaigns.fuzz.targets import TARGETS

MEMORY_BYTES_MORE = 2 << 30
"""Memory that a process may use in addition to that at its start."""
PROGRESS_S = 30.0


def _prepare():
    """Sets the limits of a process."""
    with open("/proc/self/statm", "rb") as statm:
        have = int(statm.read().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (have + MEMORY_BYTES_MORE, have + MEMORY_BYTES_MORE))

    def alarmed(_number, _frame):
        raise TooSlow("an input takes longer than the time limit")

    signal.signal(signal.SIGPROF, alarmed)


def _work(task):
    name, seed, chunk, count = task
    try:
        return run_chunk(TARGETS[name], seed, chunk, count, limit_time=True)
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def _tasks(names, inputs, seed):
    """Yields chunks of all targets in turns, so that each target starts early."""
    each = -(-inputs // len(names))
    for chunk in range(-(-each // CHUNK)):
        for name in names:
            yield name, seed, chunk, min(CHUNK, each - chunk * CHUNK)


def fuzz(names, inputs, seed, jobs, seconds):
    """Plays this number of inputs in ``jobs`` processes, or as many as possible in this time.

    Raises an exception that breaks a process.
    """
    reports = {name: Report(name) for name in names}
    started = told = time.monotonic()
    context = multiprocessing.get_context("spawn")
    tasks = _tasks(names, inputs, seed)
    with ProcessPoolExecutor(jobs, context, initializer=_prepare) as pool:
        # A short queue, so that the run can end soon.
        at_work = {pool.submit(_work, task) for task in islice(tasks, 2 * jobs)}
        while at_work:
            done, at_work = wait(at_work, return_when=FIRST_COMPLETED)
            now = time.monotonic()
            for report in (each.result() for each in done):
                reports[report.target].add(report)
                if report.failure is not None:
                    sys.stderr.write(f"... {report.target} failed: {report.failure.error[:300]}\n")
            if now - started <= seconds:
                at_work |= {pool.submit(_work, task) for task in islice(tasks, len(done))}
            if now - told > PROGRESS_S:
                told = now
                sys.stderr.write(f"... {sum(each.inputs for each in reports.values()):,} of {inputs:,}\n")
    return reports
