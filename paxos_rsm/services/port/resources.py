"""What the commands and queries at a service's port share."""

from collections import Counter
from collections.abc import Callable

from paxos_rsm.calls.deadlines import Deadlines
from paxos_rsm.calls.embedded_client import TIMEOUT_S, EmbeddedClient
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.services.port.resting import RestingMethods


class PortResources:
    """Gives calls access to the member, and keeps them within its memory budget.

    The size of a response is known only after the method has run. So a call first reserves as much as the method's
    previous response took. In a burst of large responses, the later calls then wait before they are executed.
    """

    def __init__(
        self, machine: ServiceMachine, queries: Queries, client: EmbeddedClient, pending_bytes_max: int
    ) -> None:
        self.machine = machine
        self.queries = queries
        self.client = client
        self.resting = RestingMethods(machine)
        client.choose_ready = self.resting.ready
        self.awaiting_leader = Deadlines(TIMEOUT_S)
        """The calls that need a leader: for a read index, for a new time, or to send a command to."""
        self.free_command_bytes = pending_bytes_max
        """Capacity for further commands. The memory budget itself counts only large requests."""
        self._response_bytes: Counter[str] = Counter()
        """The size of the latest result, by the path of its method."""

    def reserve_for_execution(self, call: ServerCall, resume: Callable[[], None]) -> bool:
        """Reserves memory for the expected response. If there is none, returns False, and calls ``resume`` later."""
        memory = call.response_memory
        if call.is_over or memory.waits_for_client(resume):
            return False
        return memory.try_reserve(self._response_bytes[call.path], resume)

    def reserve_for_result(self, call: ServerCall, result: bytes, resume: Callable[[], None]) -> bool:
        """Like :meth:`reserve_for_execution`, for the actual result."""
        self._response_bytes[call.path] = len(result)
        return call.response_memory.try_reserve(len(result), resume)
