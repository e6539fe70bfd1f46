"""docs/operate/kubernetes-and-patroni.md, as written: PostgreSQL on three machines, and the move from raft mode."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.integration.terminal import Terminal, typed
from tests.integration.waiting import eventually
from tests.interop.patroni_machine import PASSWORD, SETTINGS, Machine, commands, primary, three_machines

TIMEOUT_S = 180


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    """The three machines of the page."""
    with three_machines(tmp_path) as made:
        yield made


def agreed(machines: list[Machine]) -> Machine:
    """Waits until there is a primary with two replicas. Returns the primary."""
    return eventually(lambda: primary(machines), "primary with two replicas", TIMEOUT_S)


@pytest.mark.timeout(3 * TIMEOUT_S)
def test_a_replica_replaces_the_primary(machines: list[Machine], tmp_path: Path) -> None:
    _, _, show, connect, *_ = commands()
    for machine in machines:
        machine.start()
    first = agreed(machines)
    with closing(Terminal(tmp_path)) as terminal:
        assert "Sync Standby" in terminal.type(*typed(machines[0].here(show)))
        terminal.environment |= {"PGPASSWORD": PASSWORD, "PGPORT": str(first.port)}

        def ask(statement: str) -> str:
            (line,) = typed(machines[0].here(connect))
            return terminal.run(f'{line} -At -c "{statement}"')[1]

        assert ask("CREATE TABLE kept AS SELECT 7 AS number") == "SELECT 1\n"
        first.kill()
        others = [machine for machine in machines if machine is not first]
        eventually(
            lambda: any(
                each["role"] == "leader" and each["state"] == "running" and name != first.name
                for name, each in others[0].cluster().items()
            ),
            "new primary",
            TIMEOUT_S,
        )
        # Patroni calls a replica the leader before PostgreSQL accepts writes.
        eventually(lambda: ask("SELECT number FROM kept") == "7\n", "the table at the new primary")
        first.start()
        assert agreed(machines) is not first


@pytest.mark.timeout(3 * TIMEOUT_S)
def test_a_cluster_in_raft_mode_moves_without_a_restart_of_postgresql(
    machines: list[Machine], tmp_path: Path
) -> None:
    _, _, show, _, pause, resume = commands()
    settings = {machine: machine.file(SETTINGS).read_text() for machine in machines}
    for machine in machines:
        machine.use_raft()
        machine.start()
    first = agreed(machines)
    databases = {machine: machine.postmaster for machine in machines}
    with closing(Terminal(tmp_path)) as terminal:
        terminal.type(*typed(first.here(pause)))
        for machine in machines:
            machine.stop_patroni()
            machine.file(SETTINGS).write_text(settings[machine])
        first.start()
        eventually(
            lambda: first.name in first.cluster(), "Patroni on the machine with the primary", TIMEOUT_S
        )
        for machine in machines:
            machine.start()
        assert agreed(machines) is first
        terminal.type(*typed(first.here(resume)))
        assert "Maintenance mode" not in terminal.type(*typed(first.here(show)))
    assert databases == {machine: machine.postmaster for machine in machines}
