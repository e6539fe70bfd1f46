"""Plays simulated worlds in which clients use one service of the store under faults, and checks everything they saw::

    make worlds                                           # 20 seeds of every program
    python -m tests.campaigns.worlds 100-200              # these seeds of every program
    python -m tests.campaigns.worlds 100-200 watches locks  # of these programs
    python -m tests.campaigns.worlds 100 -journal         # this seed of all other programs
    WORLD_SECONDS=6 python -m tests.campaigns.worlds 1-1000 jobs  # shorter ones

It prints the seeds that fail, each with the options of ``paxos-rsm sim`` that examine it, and then ends with 1.
"""

import io
import os
import sys
import time
from contextlib import redirect_stdout
from functools import partial
from math import inf
from types import SimpleNamespace

import paxos_rsm.server.etcd.gateway.gateway_http  # noqa: F401  servers import it late, which would take 0.3 s in every seed
from paxos_rsm.testing.engine.campaign import run_campaign
from paxos_rsm.testing.engine.runner import cores
from paxos_rsm.testing.world.program import program_simulator
from paxos_rsm.testing.world.program_run import ProgramRun
from tests.campaigns.programs import examples
from tests.campaigns.programs.cancellations import cancellations
from tests.campaigns.programs.disasters import disasters
from tests.campaigns.programs.edits import edits
from tests.campaigns.programs.errands import errands
from tests.campaigns.programs.founders import founders
from tests.campaigns.programs.gateway import gateway
from tests.campaigns.programs.heartbeats import heartbeats
from tests.campaigns.programs.holds import candidacies, read_write_locks, semaphores, shared_locks
from tests.campaigns.programs.identities import identities
from tests.campaigns.programs.journal import declared_journal, journal
from tests.campaigns.programs.leases import leases
from tests.campaigns.programs.locks import elections, locks
from tests.campaigns.programs.long_leases import long_leases
from tests.campaigns.programs.narrow_link import narrow_link
from tests.campaigns.programs.object_events import events
from tests.campaigns.programs.object_leases import object_leases
from tests.campaigns.programs.object_time import object_time
from tests.campaigns.programs.overload import overload
from tests.campaigns.programs.raw_rollout import raw_rollout
from tests.campaigns.programs.repairs import repairs
from tests.campaigns.programs.replays import replays
from tests.campaigns.programs.rollout import rollout
from tests.campaigns.programs.runners import intervals, leaders, partitions
from tests.campaigns.programs.seats import seats
from tests.campaigns.programs.shared_state import barriers, groups, updates, views
from tests.campaigns.programs.store import members, store
from tests.campaigns.programs.undos import undos
from tests.campaigns.programs.upgrades import upgrades
from tests.campaigns.programs.watches import watches
from tests.campaigns.programs.wrong_clock import replaced_clock, wrong_clock

WORK_S = float(os.environ.get("WORLD_SECONDS", "30"))
"""Simulated seconds with faults."""
PROGRESS_RUNS = 100

PROGRAMS = {
    program.__name__: program
    for program in (
        *(store, members, gateway, watches, events, leases, object_leases, locks, elections, identities),
        *(shared_locks, candidacies, semaphores, read_write_locks),
        *(leaders, partitions, intervals),
        *(object_time, upgrades, cancellations, seats, overload, long_leases, wrong_clock, narrow_link),
        *(journal, declared_journal, rollout, edits, raw_rollout, replaced_clock),
        *(
            barriers,
            groups,
            updates,
            views,
            repairs,
            replays,
            undos,
            errands,
            heartbeats,
            disasters,
            founders,
        ),
        *(
            examples.cashier,
            examples.worker,
            examples.counter,
            examples.discovery,
            examples.inventory,
            examples.jobs,
            examples.scheduler,
            examples.many_puts,
            examples.services,
        ),
        *(examples.guide, examples.fixture),
    )
}

CHANGES = {"locks": {"drift": 0}, "object_leases": {"drift": 0}}
"""If clocks run at different speeds, two processes may both believe for a moment that they hold a lock."""
CHANGES |= {"leaders": {"drift": 0}, "partitions": {"drift": 0}, "intervals": {"drift": 0, "clocks": 0}}
CHANGES |= {"wrong_clock": {"drift": 0, "clocks": 0}, "replaced_clock": {"drift": 0, "clocks": 0}}
CHANGES |= {"disasters": {"drift": 0, "clocks": 0, "bit-rot": 0}}
"""The jump needs clocks that do not go back between restores, and a rescue needs an intact disk."""
CHANGES |= {"founders": {"bit-rot": 0}, "heartbeats": {"bit-rot": 0}}


async def quietly(program, world, work_s=WORK_S):
    with redirect_stdout(io.StringIO()):
        await program(world, work_s)


programs = SimpleNamespace(**{name: partial(quietly, program) for name, program in PROGRAMS.items()})
"""For the command line: ``paxos-rsm sim --program tests.campaigns.worlds:programs.store``."""


def planned(names, seeds, work_s, traced=False):
    """Returns the simulator of these programs, and a run for each seed of each."""
    paths = {name: f"tests.campaigns.worlds:programs.{name}" for name in names}
    runs = (
        ProgramRun(seed, program=paths[name]).but(CHANGES.get(name, {})) for seed in seeds for name in names
    )
    plays = program_simulator(
        {paths[name]: partial(quietly, PROGRAMS[name], work_s=work_s) for name in names}, traced=traced
    )
    return plays, runs


def play(names, seeds, work_s=WORK_S, progress=lambda campaign: None):
    """Plays each seed of each of these programs. Returns the campaign."""
    return run_campaign(*planned(names, seeds, work_s), jobs=cores(), failures_max=inf, progress=progress)


def told(failures):
    return "".join(f"paxos-rsm sim {run.options}\n{failure}\n\n" for run, failure in failures)


def main(asked, *names):
    """Plays seeds, and prints each failure as soon as it is known."""
    first, _, last = asked.partition("-")
    began, shown = time.monotonic(), 0

    def show(campaign):
        nonlocal shown
        sys.stdout.write(told(campaign.failures[shown:]))
        shown = len(campaign.failures)
        if campaign.seeds % PROGRESS_RUNS == 0:
            sys.stdout.write(f"{campaign.seeds} seeds in {time.monotonic() - began:.0f} s\n")

    if not names or names[0].startswith("-"):
        names = [each for each in PROGRAMS if f"-{each}" not in names]
    campaign = play(names, range(int(first), int(last or first) + 1), progress=show)
    failed = [f"{run.program.rpartition('.')[2]} {run.seed}" for run, _ in campaign.failures]
    sys.stdout.write(f"{campaign.summary(time.monotonic() - began)}; failed: {', '.join(failed) or 'none'}\n")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
