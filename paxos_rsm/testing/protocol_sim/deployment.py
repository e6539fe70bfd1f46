"""Deploys the bank's second release and rolls it back, one server at a time, while other faults go on.

A release is installed on all hosts at once, so a server also gets it when it restarts for another reason.
"""

from paxos_rsm.testing.bank.accounts import FIRST, ROLLED_BACK, TRACED
from paxos_rsm.testing.checks.bank_workload import BankWorkload
from paxos_rsm.testing.checks.oracle import Oracle
from paxos_rsm.testing.protocol_sim.losses import FaultInjector
from paxos_rsm.testing.protocol_sim.network import MessageNetwork
from paxos_rsm.testing.protocol_sim.scenario import COMPARED_SLOTS, TICK_UNITS
from paxos_rsm.testing.protocol_sim.server import SimServer

EARLY_ROLLBACK = 0.03
"""Probability per step that the rollback begins before any call has used the new attribute."""


class RollingDeployment(FaultInjector):
    def __init__(self, network: MessageNetwork, oracle: Oracle, bank: BankWorkload) -> None:
        super().__init__(network, oracle, "deployment")
        self._bank = bank
        self._next_step_slot = self._random.randint(2, 20)
        self.is_over = False
        self._env.schedule(TICK_UNITS, self._poll)

    def _poll(self) -> None:
        if not self.is_over:
            self._env.schedule(TICK_UNITS // 2, self._poll)
            if self._oracle.chosen_through >= self._next_step_slot:
                self._step()

    def _step(self) -> None:
        """Restarts a server that runs the previous release, or installs the next one."""
        bank, rnd = self._bank, self._random
        if outdated := self._outdated():
            # Usually the leader is last, so that it writes the attribute that the others have retired.
            self._restart(min(outdated, key=lambda server: rnd.random() + server.leads / 2))
            slots_max = 3 * COMPARED_SLOTS if bank.release is ROLLED_BACK else 4
            self._next_step_slot = self._oracle.chosen_through + rnd.randint(0, slots_max)
        elif bank.release is FIRST:
            bank.release = TRACED
        elif bank.release is ROLLED_BACK:
            self._env.count("deployment rolled back")
            self.is_over = True
        elif bank.has_traced or rnd.random() < EARLY_ROLLBACK:
            bank.release = ROLLED_BACK

    def finish(self) -> None:
        """Restarts all servers that do not run the installed release yet."""
        self.is_over = True
        for server in self._outdated():
            self._restart(server)

    def _outdated(self) -> list[SimServer]:
        return [server for server in self._servers.values() if server.up and server.is_outdated]

    def _restart(self, server: SimServer) -> None:
        server.kill("stops for a deployment")
        server.boot()
