"""What a server must know about a kind of state machine, beyond applying its commands.

:class:`Hosting` describes a raw state machine, and each other kind overrides what differs. ``server/kinds.py`` chooses
the class. To give a kind a new ability, add a method here instead of asking for the kind.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import cached_property
from typing import TYPE_CHECKING, Protocol

from paxos_rsm.calls.embedded_client import EmbeddedClient
from paxos_rsm.calls.figures import MachineFigures
from paxos_rsm.calls.methods import Methods
from paxos_rsm.calls.reads.queries import Queries
from paxos_rsm.config.definitions import Tuning
from paxos_rsm.machines.base import VERSION, Caller, SimpleMachine, StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.machines.stored_version import require_stored_version
from paxos_rsm.machines.user_code.programs import program_of, source_hash
from paxos_rsm.machines.user_code.programs.gates import Gates
from paxos_rsm.machines.version_floor import FIRST_VERSION, version_in
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.slot_log.datadir.backup_format import STORE
from paxos_rsm.slot_log.replica.checks.hashers import StateHasher
from paxos_rsm.slot_log.replica.handle import ReplicaHandle, StateView
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.v1.admin_pb2 import ObjectOverview, StatusResponse

if TYPE_CHECKING:
    from paxos_rsm.net.builtin.http1.http_connection import HttpRequest
    from paxos_rsm.net.builtin.http1.http_responses import Response
    from paxos_rsm.net.builtin.inner_channel import InnerChannel


class HttpMethods(Protocol):
    """Serves a machine's methods over HTTP, by gRPC calls on ``channel``."""

    async def answer(self, request: "HttpRequest", channel: "InnerChannel") -> "Response": ...

    def close(self) -> None: ...


class MachinePort(Protocol):
    """The gRPC methods that a machine adds to a server."""

    service_names: Collection[str]
    method_paths: Sequence[str]
    """The methods that ``paxos-rsm status`` lists."""
    file_names: Collection[str]
    """The proto files that describe the services, for reflection."""
    of_callers: ServerCalls | None
    """The calls at ``--listen-service-urls``. The server sets this if it has that port."""

    def methods(self, built_in: Methods) -> Methods: ...

    def open_http(self) -> HttpMethods: ...

    async def prepare_hand_over(self, grace_s: float) -> float:
        """Awaits the work that the next leader could cut off. Returns the rest of ``grace_s``."""

    async def drain(self, grace_s: float) -> float:
        """Refuses, awaits or ends the calls that need further commands. Returns the rest of ``grace_s``."""


class Hosting:
    """A raw state machine in a server."""

    kind = MachineKind.RAW
    store: KeyValueMachine | None = None
    has_port = False
    """Whether the machine has gRPC methods. Their streams are queries that the server paces."""
    name_sender: Callable[[bytes, str], bytes] | None = None
    """Gets each command of a session, and the name in its client's certificate. Returns the command to log."""
    new_form_op = "change_class"
    """How ``paxos-rsm log`` names a notice with a new form."""

    def __init__(self, machine: StateMachine) -> None:
        self.machine = machine
        self.interfaces = interfaces_of(machine)
        self.program_is_inherited = False
        """Whether the directory has had this program since release 0.12.0 ran there. The start sets it."""
        self.gates: Gates | None = None
        """None unless the machine is a raw one. The start sets it."""
        self.objections: Sequence[str] = ()
        """Why a cluster must not begin to run this code. :meth:`adopt` sets it."""

    # ---- the start -----------------------------------------------------------------------------------------

    @property
    def code_version(self) -> int:
        return version_in(self.interfaces.versions)

    def version_in_backup(self, cluster_version: int) -> int:
        """Returns the version that a backup's head demands. Only the state of a raw machine may lack its version."""
        return cluster_version if self.kind is MachineKind.RAW and cluster_version > FIRST_VERSION else 0

    @cached_property
    def source_hash(self) -> str:
        """The start reads this, because an installation may replace the files later."""
        return source_hash(type(self.machine))

    @property
    def users_machines(self) -> Sequence[StateMachine]:
        """The machines that run code of users. The server records that code."""
        return [self.machine]

    @property
    def why_not_to_hash(self) -> str:
        """Set if the machine has declared that a digest would block the server for long."""
        return ""

    def adopt(self) -> None:
        """A server calls this before it loads any state. Raises ConfigError if a restart would change the machine."""
        if self.interfaces.simple_versioned is not None:
            require_stored_version(self.interfaces.simple_versioned)

    def state_hasher(self) -> StateHasher | None:
        """Returns None unless the members can compare the values of their states. Call :meth:`start_helpers` first."""
        return None

    def start_helpers(
        self, stops: ExitStack, tuning: Tuning, kept: set[int], on_failed: Callable[[Exception], None]
    ) -> None:
        """Starts the child processes of a server that owns its process. Closing ``stops`` ends them.

        They inherit only the descriptors ``kept``, which the user's modules have opened.
        """

    def checking_new_code(self) -> AbstractContextManager[None]:
        """Returns the block in which changed code loads the stored state. A kind may warn there if data is lost."""
        return nullcontext()

    def open_port(
        self, queries: Queries, client: Callable[[], EmbeddedClient], tuning: Tuning
    ) -> MachinePort | None:
        return None

    def audit_edits(self, record: Callable[[str, str, str, int], None]) -> bool:
        """Passes on the user, the path, the error and the slot of each edit. Returns False if there can be none."""
        return False

    # ---- backups -------------------------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """The class, as in ``--machine`` and in backups."""
        return class_path(self.machine)

    @property
    def copies_state(self) -> bool:
        """Whether a snapshot is a copy in memory, so that keeping it costs no more than taking a second one."""
        is_dump = getattr(self.machine.snapshot, "__func__", None) is SimpleMachine.snapshot
        return is_dump or self.interfaces.has_lazy_snapshot

    @property
    def has_tasks(self) -> bool:
        return False

    def hold_tasks(self, holds: bool) -> None:
        """Sets in the state of a new cluster whether it runs no tasks."""

    # ---- status and monitoring -----------------------------------------------------------------------------

    def add_status(self, status: StatusResponse, state: StateView) -> None:
        """Sets the fields that describe the machine."""
        status.machine_class, status.source_hash = self.name, self.source_hash
        status.code_version, status.cluster_version = state.code_version, state.cluster_version

    def objects(self, caller: Caller | None) -> list[ObjectOverview]:
        """Returns the replicated objects that a caller may query."""
        return []

    def figures(self, replica: ReplicaHandle) -> MachineFigures:
        return MachineFigures()

    # ---- the log -------------------------------------------------------------------------------------------

    def method_in(self, command: bytes) -> str:
        """Names the method that a logged command calls. Empty if it calls none."""
        return ""

    def caller_in(self, command: bytes) -> str:
        """Names the caller of such a method. Empty if it is anonymous."""
        return ""

    def task_step_in(self, command: bytes) -> tuple[str, str] | None:
        """Returns the operation and the subject of a command that starts or finishes a task, without any values."""
        return None

    def edited_in(self, command: bytes) -> str:
        """Names the attribute that an administrator's edit changes, without any key. Empty for other commands."""
        return ""

    def split_txn(self, command: bytes) -> tuple[bytes, Sequence[bytes]] | None:
        """Returns the store's part and the calls of a transaction that has calls. None for other commands."""
        return None

    def show(self, command: bytes, result: bytes | None = None) -> str:
        """Returns a command, or its result if that is given, as one escaped line for ``paxos-rsm replay``."""
        return repr(command if result is None else result)


class StoreHosting(Hosting):
    """The key-value store."""

    kind = MachineKind.STORE
    store: KeyValueMachine

    def __init__(self, machine: KeyValueMachine) -> None:
        super().__init__(machine)
        self.store = machine

    @property
    def name(self) -> str:
        """Backups of all releases name the store by the path that its class once had."""
        return STORE if type(self.machine) is KeyValueMachine else super().name

    @property
    def users_machines(self) -> Sequence[StateMachine]:
        return []

    def add_status(self, status: StatusResponse, state: StateView) -> None:
        status.revision = self.store.revision


def program_in(machine: StateMachine) -> bytes:
    """Returns the program of a raw state machine or a service. Even a class without notices may set a version."""
    version = interfaces_of(machine).versions.get(VERSION) or getattr(machine, "code_version", FIRST_VERSION)
    return program_of(type(machine), version)


def class_path(instance: object) -> str:
    return f"{type(instance).__module__}:{type(instance).__qualname__}"
