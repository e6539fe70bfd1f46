"""Patroni with PostgreSQL on three machines, after power failures."""

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import pytest

from tests.integration.waiting import eventually
from tests.interop.patroni_machine import Machine, primary, three_machines

FAILURES = 10
APART_S = 15
"""Seconds between the starts of two machines."""
ROWS = 200
"""Rows that are written before each power failure."""
TIMEOUT_S = 180


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    """The three machines of the guide to Patroni, switched off. Their logs stay in ``tmp_path``."""
    with three_machines(tmp_path) as made:
        for machine in made:
            machine.kill()
        yield made


class Writer:
    """Writes rows with the numbers from ``first`` on, one after the other, until the database dies."""

    def __init__(self, machine: Machine, first: int) -> None:
        self._psql = subprocess.Popen(
            [*machine.psql, "-v", "ON_ERROR_STOP=1"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self._next = first

    def write(self, count: int) -> None:
        """Asks for more rows, without waiting for them."""
        numbers = range(self._next, self._next + count)
        self._psql.stdin.writelines(
            f"INSERT INTO rows VALUES ({number}) RETURNING number;\n" for number in numbers
        )
        self._psql.stdin.flush()
        self._next += count

    def acknowledged(self, count: int | None = None) -> set[int]:
        """Returns the next ``count`` rows that the database has acknowledged. None: all until it dies."""
        if count is None:
            return {int(line) for line in self._psql.communicate()[0].split()}
        return {int(self._psql.stdout.readline()) for _ in range(count)}


def answer(machine: Machine, statement: str) -> str:
    """Runs an SQL statement. Returns its output."""
    command = [*machine.psql, "--command", statement]
    return subprocess.run(command, check=True, text=True, stdout=subprocess.PIPE).stdout


@pytest.mark.timeout(FAILURES * 2 * TIMEOUT_S)
def test_all_machines_return_after_power_failures(
    machines: list[Machine], tell: Callable[[str], None]
) -> None:
    chance, written = Random(29), set[int]()
    for machine in machines:
        machine.start()
    leader = eventually(lambda: primary(machines), "primary with two replicas", TIMEOUT_S)
    answer(leader, "CREATE TABLE rows (number integer PRIMARY KEY)")
    for _ in range(FAILURES):
        writer = Writer(leader, max(written, default=0) + 10 * ROWS)
        writer.write(ROWS)
        written |= writer.acknowledged(ROWS)
        writer.write(ROWS)
        for machine in machines:
            machine.kill()
        written |= writer.acknowledged()

        chance.shuffle(machines)
        for machine in machines:
            machine.start()
            assert machine.runs_for(APART_S), f"Patroni has ended on {machine.name}:\n{machine.log[-4000:]}"
        leader = eventually(lambda: primary(machines), "primary with two replicas", TIMEOUT_S)
        found = {int(line) for line in answer(leader, "SELECT number FROM rows").split()}
        assert written <= found, f"lost rows: {sorted(written - found)}"
    tell(f"{FAILURES} power failures: every machine came back, and all {len(written):,} acknowledged rows")
