"""Real members log a secret seed before they need one, and renew it."""

import asyncio
import traceback
from itertools import count

import pytest

from paxos_rsm.machines.base import CLOCK, Position, Timeout
from paxos_rsm.machines.seeds import SEED_BYTES, seed_in
from paxos_rsm.services.machine.service_machine import parts_of
from paxos_rsm.slot_log.replica.timing.notices import Notices, has_new_form
from paxos_rsm.slot_log.replica.timing.seed_renewal import RENEWAL_S, SeedRenewal
from tests.stage import simulated, staged, staged_cluster, until
from tests.support.lottery import SEED, TIME_MS, Lottery, drawn, of_format_2, seeded, set_time
from tests.support.till import ADD, Entry, call_of

pytestmark = pytest.mark.slow


class Clock:
    def __init__(self):
        self.seconds = 0.0
        self._numbers = count(1)

    def now(self):
        return self.seconds

    def draw_seed(self):
        return next(self._numbers).to_bytes(SEED_BYTES)


def seed_of(machine):
    return parts_of(machine).sources.seed


def test_notices_carry_seeds_until_one_is_applied_and_again_after_a_second():
    machine, clock = seeded(Lottery()), Clock()
    renewal = SeedRenewal(machine, clock)

    for _ in range(2):  # the first seed may come from a backup, so it is replaced however new it looks
        lost, applied = (renewal.timeouts(has_new_terms=False) for _ in range(2))
        assert None is not seed_in(lost) != seed_in(applied)
        machine.time_out([Timeout(CLOCK, TIME_MS), *applied], Position(2, 0))
        assert seed_of(machine) == seed_in(applied) != SEED
        clock.seconds += RENEWAL_S / 2
        assert renewal.timeouts(has_new_terms=False) == []
        clock.seconds += RENEWAL_S / 2


def test_before_format_3_only_new_terms_get_a_seed():
    renewal = SeedRenewal(Lottery(), Clock())
    assert renewal.timeouts(has_new_terms=False) == []
    assert seed_in(renewal.timeouts(has_new_terms=True))


def test_the_notice_that_begins_format_3_in_a_running_cluster_brings_the_seed():
    machine = of_format_2(Lottery())
    notice = [Timeout(CLOCK, TIME_MS), *machine.announcements(machine.versions, None)]
    notice += SeedRenewal(machine, Clock()).timeouts(has_new_terms=has_new_form(notice))
    machine.time_out(notice, Position(2, 0))
    assert seed_of(machine) == seed_in(notice)
    assert drawn(machine, "time.time()") == str(TIME_MS / 1000)


@pytest.mark.parametrize("is_restored", [False, True])
def test_the_variables_on_the_stack_of_a_step_do_not_show_the_seed(is_restored):
    class Traced(Lottery):
        def value_of(self, expression):
            return str([repr(frame.f_locals) for frame, _ in traceback.walk_stack(None)])

    machine = seeded(Traced())
    if is_restored:
        machine.restore(list(machine.snapshot()))
    drawn(machine, cents=1)
    set_time(machine, TIME_MS + 1)
    in_command, in_deadline = (note.replace("\\", "") for note in machine.notes)
    for shown in (in_command, in_deadline):
        assert "'inputs'" in shown
        assert repr(SEED)[2:-1].replace("\\", "") not in shown


class Watched(Lottery):
    """Stores the seed of each step."""

    def value_of(self, expression):
        return f"{seed_of(self).hex()} {super().value_of(expression)}"


async def add(stage, **fields):
    response = await stage.channel.unary(ADD, Entry(**fields).SerializeToString())
    return Entry.FromString(response).note


def seeds_in(machine):
    return [bytes.fromhex(note.partition(" ")[0]) for note in machine.notes]


@simulated
async def test_all_members_get_the_values_of_the_caller_and_a_seed_from_the_first_command_on():
    async with staged_cluster(3, Watched) as stages:
        told = [await add(stage) for stage in stages * 3]
        await until(lambda: all(stage.machine.notes == told for stage in stages))
        seeds = seeds_in(stages[0].machine)
        assert {len(each) for each in seeds} == {SEED_BYTES}
        assert len(set(seeds)) < len(seeds), "not every notice needs a seed"


@simulated
async def test_two_clusters_get_other_values_at_the_same_time():
    async with staged(Watched()) as one, staged(Watched()) as other:
        await asyncio.gather(add(one), add(other))
        assert seeds_in(one.machine) != seeds_in(other.machine)


@simulated
async def test_a_command_or_a_deadline_gets_a_new_seed_after_a_second():
    async with staged(Watched()) as stage:
        await add(stage)
        await asyncio.sleep(RENEWAL_S)
        await add(stage, cents=3000)
        await until(lambda: len(stage.machine.notes) == 3)
        assert len(set(seeds_in(stage.machine))) == 3


@simulated
async def test_an_idle_cluster_logs_no_seeds():
    async with staged(Watched()) as stage:
        await add(stage)
        await asyncio.sleep(5 * RENEWAL_S)
        assert [seed_of(stage.machine)] == seeds_in(stage.machine)


@simulated
async def test_a_restored_cluster_has_a_new_seed_before_any_session_can_send_a_command():
    """So the backup's seed does not return if the notice before the first command is lost."""
    async with staged(seeded(Lottery())) as stage, stage.client() as client:
        notices = stage.loop.replica.notices

        def unless_before_a_command(frames):
            return ADD.encode() not in b"".join(frames) and Notices.must_precede(notices, frames)

        notices.must_precede = unless_before_a_command
        await client.submit(call_of(ADD))
        assert seed_of(stage.machine) != SEED
