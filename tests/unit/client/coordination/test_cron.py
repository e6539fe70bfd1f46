"""``run_cron``: daylight saving time, missed runs, changed schedules, and what it accepts."""

import asyncio
import math
import time
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from paxos_rsm import AsyncClient, InvalidArgument
from paxos_rsm.client.coordination.cron import CronTimetable
from paxos_rsm.client.coordination.intervals import SLEEP_S_MAX
from paxos_rsm.util.cron import CronTimes
from tests.stage import simulated, until
from tests.unit.client.runs import forever

pytestmark = simulated

BERLIN = ZoneInfo("Europe/Berlin")


def seconds(text):
    """Returns the Unix time of an ISO date. The default zone is UTC."""
    moment = datetime.fromisoformat(text)
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


@pytest.fixture(autouse=True)
def clock(monkeypatch, simulated_loop):
    """Returns a function that sets the clock of the servers."""

    def set_to(text):
        offset_s = seconds(text) - simulated_loop.time()
        monkeypatch.setattr(time, "time_ns", lambda: int((offset_s + simulated_loop.time()) * 1e9))

    set_to("2027-01-01 02:00")
    return set_to


def times(fleet, zone=UTC):
    """Returns the scheduled time of each run as "day hour:minute", with the offset unless it is UTC."""
    return [
        datetime.fromtimestamp(run.subject, zone).strftime("%d %H:%M%z").removesuffix("+0000")
        for run in fleet.runs
    ]


async def run_briefly(fleet, clock, at, *arguments, **options):
    """Sets the clock to ``at``, runs one process with ``run_cron`` for 3 s, and closes it."""
    clock(at)
    fleet.work_s = 0
    fleet.start(at, "run_cron", *arguments, **options)
    await asyncio.sleep(3)
    await fleet.clients[at].close()


def test_a_range_of_one_value_with_a_step_matches_only_that_value():
    """Older releases of cronsim read ``5-5/2`` as ``5-59/2``."""
    assert CronTimes("5-5/2 * * * *", UTC).after_s(5 * 60) == 65 * 60


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expression", "day", "expected"),
    [
        ("30 2 * * *", "03-28", ["28 03:00+0200", "29 02:30+0200"]),
        ("15 30 2 * * *", "03-28", ["28 03:00+0200", "29 02:30+0200"]),
        ("30 * 28 * *", "03-28", ["28 01:30+0100", "28 03:30+0200"]),
        ("0 */2 28 * *", "03-28", ["28 04:00+0200"]),
        ("30 */2 31 * *", "10-31", ["31 02:30+0200", "31 02:30+0100"]),
        ("30 2 * * *", "10-31", ["31 02:30+0200", "01 02:30+0100"]),
        ("15 30 2 * * *", "10-31", ["31 02:30+0200", "01 02:30+0100"]),
        ("30 * 31 * *", "10-31", ["31 02:30+0200", "31 02:30+0100"]),
    ],
)
async def test_both_changes_of_daylight_saving_time(fleet, clock, monkeypatch, expression, day, expected):
    """Two processes run through the night of the change and the next one. The clock skips the time between runs."""
    monkeypatch.setattr("paxos_rsm.client.coordination.intervals.SLEEP_S_MAX", 5)
    midnight = datetime.fromisoformat(f"2027-{day} 00:00Z")
    clock(str(midnight))
    fleet.work_s = 0
    for name in "ab":
        fleet.start(name, "run_cron", expression, tz="Europe/Berlin", max_delay_s=10)
    await asyncio.sleep(1)
    next_night = [24.5, 25, 25.5] if expression.endswith("* * *") else []
    for hours in [0.5, 1, 1.5, 2, *next_night]:
        clock(str(midnight + timedelta(hours=hours, seconds=-6)))
        await asyncio.sleep(25)
    assert times(fleet, BERLIN) == expected


@pytest.mark.parametrize(
    ("now", "last", "following"),
    [
        ("03-28 01:59+01", "03-27 02:30+01", "03-28 03:00+02"),
        ("03-28 03:00+02", "03-28 03:00+02", "03-29 02:30+02"),
        ("10-31 02:10+02", "10-30 02:30+02", "10-31 02:30+02"),
        ("10-31 02:10+01", "10-31 02:30+02", "11-01 02:30+01"),
        ("10-31 02:40+01", "10-31 02:30+02", "11-01 02:30+01"),
    ],
)
def test_a_process_that_starts_during_a_change_knows_the_times_around_it(now, last, following):
    """In 2027, Berlin skips 02:00 to 03:00 on 28 March, and repeats that hour on 31 October."""
    now_ms, *expected = (int(seconds(f"2027-{each}") * 1000) for each in (now, last, following))
    assert list(timetable("30 2 * * *", BERLIN).interval_at(now_ms)) == expected


@pytest.mark.slow
async def test_the_first_run_is_at_the_next_scheduled_time(fleet, clock):
    clock("2027-01-01 02:30:50")
    fleet.work_s = 0
    for name in "ab":
        fleet.start(name, "run_cron", "* * * * *")
    await asyncio.sleep(9)
    assert not fleet.runs
    await asyncio.sleep(2)
    assert times(fleet) == ["01 02:31"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("back", "options", "expected"),
    [
        ("01 03:29", {}, ["01 02:30"]),
        ("01 03:31", {}, []),
        ("01 02:32", {"max_delay_s": 60}, []),
        ("01 02:29:59", {"max_delay_s": 0}, ["01 02:30"]),
        ("09 01:00", {"max_delay_s": math.inf}, ["08 02:30"]),
    ],
)
async def test_a_missed_run_is_made_up_once_even_the_first(fleet, clock, caplog, back, options, expected):
    """The job is due at 02:30, while no process runs. By default it is made up for within an hour."""
    await run_briefly(fleet, clock, "2027-01-01 02:00", "30 2 * * *", **options)
    await run_briefly(fleet, clock, f"2027-01-{back}", "30  2\t* * *", **options)
    assert caplog.text.count("max_delay_s") == (not expected)
    assert ("'job' at 2027-01-01 02:30" in caplog.text) == (not expected)
    await run_briefly(fleet, clock, f"2027-01-{back}Z", "30 2 * * *", **options)
    assert times(fleet) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("expression", "tz"), [("45 2 * * *", "UTC"), ("30 2 * * *", timezone(timedelta(minutes=-15)))]
)
async def test_a_changed_schedule_begins_at_its_next_time(fleet, clock, expression, tz):
    """Both new schedules mean 02:45 UTC. That time is not made up for on the day of the change."""
    await run_briefly(fleet, clock, "2027-01-01 02:29:59", "30 2 * * *")
    for at in ("01 03:00", "02 03:00"):
        await run_briefly(fleet, clock, f"2027-01-{at}", expression, tz=tz)
    assert times(fleet) == ["01 02:30", "02 02:45"]


@pytest.mark.slow
async def test_going_back_to_an_earlier_schedule_repeats_no_run(fleet, clock):
    """The job moves to 02:10 and back. A run that is missed after that is made up as usual."""
    for at, minute in (("01 02:00", 30), ("01 02:09:59", 10), ("01 02:40", 30), ("02 02:40", 30)):
        await run_briefly(fleet, clock, f"2027-01-{at}", f"{minute} 2 * * *")
    assert times(fleet) == ["01 02:10", "02 02:30"]


async def test_an_interrupted_run_is_repeated_after_max_delay(fleet, clock):
    clock("2027-01-01 02:29:59")
    fleet.start("a", "run_cron", "30 2 * * *")
    await until(lambda: fleet.runs)
    await fleet.clients["a"].close()
    await run_briefly(fleet, clock, "2027-01-01 05:00", "30 2 * * *")
    assert times(fleet) == ["01 02:30", "01 02:30"]


@pytest.mark.slow
async def test_a_clock_that_was_far_ahead_does_not_stop_the_job(fleet, clock):
    for at in ("2037-01-05 02:29:59", "2027-01-01 02:29:59"):
        await run_briefly(fleet, clock, at, "30 2 * * *")
    assert times(fleet) == ["05 02:30", "01 02:30"]


async def test_a_first_start_with_a_clock_that_was_ahead_loses_no_missed_run(fleet, clock):
    for at in ("2037-01-01 00:00", "2027-01-01 02:00", "2027-01-01 02:40"):
        await run_briefly(fleet, clock, at, "30 2 * * *")
    assert times(fleet) == ["01 02:30"]


@pytest.mark.slow
async def test_a_running_process_corrects_a_start_in_the_future(fleet, clock, kv):
    clock("2037-01-01 00:00")
    fleet.start("a", "run_cron", "30 2 * * *")
    await asyncio.sleep(1)
    assert (await kv.get("job/cron")).value
    clock("2027-01-01 02:00")
    await asyncio.sleep(SLEEP_S_MAX + 1)
    await fleet.clients["a"].close()
    await run_briefly(fleet, clock, "2027-01-01 02:40", "30 2 * * *")
    assert times(fleet) == ["01 02:30"]


async def test_an_old_version_that_starts_briefly_loses_no_missed_run(fleet, clock, kv):
    """Processes with other schedules start at 02:00 and 02:20. The run of 02:30 is still made up at 02:40."""
    for at, expression in (("00", "@monthly"), ("10", "30 2 * * *"), ("20", "@yearly"), ("40", "30 2 * * *")):
        await run_briefly(fleet, clock, f"2027-01-01 02:{at}", expression)
    assert times(fleet) == ["01 02:30"]
    assert len((await kv.get("job/cron")).value.splitlines()) == 2


def timetable(expression, tz):
    """Returns a timetable whose client never connects."""
    return CronTimetable(AsyncClient("127.0.0.1:1"), "job", expression, tz, 3600, repeat=True)


@pytest.mark.parametrize(
    ("expression", "tz", "following"),
    [
        (" @Daily\n", "utc", "2027-01-02"),
        ("@weekly", " Europe/Berlin ", "2027-01-03 00:00+01"),
        ("\t0  9 * feb Mon-FRI ", UTC, "2027-02-01 09:00"),
        ("*/20 * * * * *", "UTC", "2027-01-01 00:00:20"),
        ("0 0 29 2 *", "UTC", "2028-02-29"),
    ],
)
def test_an_expression_gives_the_next_time_after_new_year_2027(expression, tz, following):
    assert (
        timetable(expression, tz).interval_at(int(seconds("2027-01-01")) * 1000)[1]
        == seconds(following) * 1000
    )


@pytest.mark.parametrize(
    ("expression", "options", "word"),
    [
        *(
            (each, {}, "cron expression")
            for each in ("", "@reboot", "61 * * * *", "* " * 7, "0 0 30 2 *", None, 60)
        ),
        ("30 2 * * * ./report.sh", {}, "without the command"),
        ("0 0 */31 2 MON#5", {}, "never matches"),
        *(("@daily", {"tz": each}, "time zone") for each in ("Mars/Base", "Europe", "", "../etc", None)),
        *(("@daily", {"max_delay_s": each}, "max_delay_s") for each in (-1, math.nan, "1h", None)),
    ],
)
async def test_wrong_arguments_are_refused_before_anything_is_sent(kv, server, expression, options, word):
    with pytest.raises(InvalidArgument, match=word):
        await kv.run_cron("job", expression, forever, **options)
    assert not server.received
