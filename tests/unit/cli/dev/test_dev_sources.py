"""``paxos-rsm dev`` gives commands logged values, and its journal repeats them after each reload."""

from paxos_rsm.cli.dev.journal import CallJournal
from paxos_rsm.cli.dev.machine import DevMachine
from paxos_rsm.services.machine.service_machine import parts_of
from tests.stage import simulated, staged
from tests.support.lottery import Lottery
from tests.support.till import ADD, call_of


def reloaded(path):
    dev = DevMachine(Lottery(), CallJournal(path / "calls"))
    dev.replay()
    return dev


@simulated
async def test_a_reload_repeats_the_values_and_the_terminal_shows_no_seed(tmp_path, capsys):
    dev = reloaded(tmp_path)
    async with staged(dev) as stage, stage.client() as client:
        for _ in range(2):
            await client.submit(call_of(ADD))
    seed = parts_of(dev.machine).sources.seed
    assert len(seed) == 16

    assert reloaded(tmp_path).machine.notes == dev.machine.notes
    printed = capsys.readouterr().out
    assert "2 ran again, 0 answered differently" in printed
    assert "warning" not in printed
    assert str(int.from_bytes(seed[:8])) not in printed
