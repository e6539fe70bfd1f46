"""Changes the date within a block, for all clocks that show it, and nowhere else."""

import datetime
import subprocess
import sys
import time

import pytest

from paxos_rsm.testing.engine.another_day import OFFSET_S, another_day

WHOLE = """
import time, datetime
from paxos_rsm.testing.engine.another_day import OFFSET_S, another_day
before, monotonic = time.time(), time.monotonic()
real = datetime.datetime.now()
from msgspec import inspect
with another_day(all_clocks=True):
    assert inspect.type_info(type(real)) == inspect.DateTimeType()
    from datetime import date, datetime as later
    assert later.now() - real >= __import__("datetime").timedelta(seconds=OFFSET_S - 1)
    assert date.today().year > real.year
    assert later.utcnow().year > real.year and later.today().year > real.year
    assert isinstance(real, later) and isinstance(later.now(), later)
    assert later.now(__import__("datetime").UTC).tzinfo is not None
    assert time.monotonic() - monotonic >= OFFSET_S
    assert time.gmtime().tm_year > real.year and time.gmtime(0).tm_year == 1970
    assert time.time_ns() // 10**9 - before >= OFFSET_S - 1
assert time.time() - before < OFFSET_S / 2 and datetime.datetime.now() < real + datetime.timedelta(days=100)
assert inspect.datetime is datetime
print("well")
"""


def test_the_wall_clock_moves_and_the_monotonic_clock_does_not():
    before, monotonic = time.time(), time.monotonic()
    with another_day():
        assert time.time() - before >= OFFSET_S
        assert time.time_ns() - before * 10**9 >= OFFSET_S * 10**9 - 1_000_000
        assert time.monotonic() - monotonic < OFFSET_S / 2
    assert time.time() - before < OFFSET_S / 2


def test_the_real_clock_is_restored_after_an_error():
    real = time.time
    with pytest.raises(KeyError), another_day():
        raise KeyError
    assert time.time is real


def test_the_offset_changes_every_part_of_the_date():
    today = datetime.datetime(2026, 3, 4, 5, 6, 7)
    then = today + datetime.timedelta(seconds=OFFSET_S)
    for part in ("year", "month", "day", "hour", "minute"):
        assert getattr(then, part) != getattr(today, part)
    assert then.weekday() != today.weekday()


def test_all_clocks_moves_datetime_and_the_monotonic_clock_too():
    """The assertions are in the script ``WHOLE``, which runs in a separate process."""
    done = subprocess.run([sys.executable, "-c", WHOLE], capture_output=True, text=True, check=False)
    assert done.stdout == "well\n", done.stderr


def test_dates_are_pickled_and_looked_up_as_on_any_day():
    values = "[datetime.datetime(2027, 1, 2, 3, tzinfo=datetime.UTC, fold=1), datetime.date(2027, 1, 2)]"
    program = f"""
import datetime, pickle
from paxos_rsm.testing.engine.another_day import another_day
today = pickle.dumps({values})
with another_day(all_clocks=True):
    values = {values}
    assert pickle.dumps(values) == today and pickle.loads(today) == values
    assert [{{datetime.datetime: 1, datetime.date: 2}}[type(each)] for each in values] == [1, 2]
assert pickle.dumps(values) == today
"""
    subprocess.run([sys.executable, "-c", program], check=True)
