"""Refuses requests that are expensive to decode before the server has decoded them.

A request of 1.5 MB may have 750,000 parts, which take seconds. So the server first checks the caller, and then each
part by itself, in steps. The services and the state machine repeat these checks, and only theirs allow a request.
"""

from paxos_rsm.calls.callers.identity import Claimant, Login, claim_of, status_of
from paxos_rsm.calls.rights import ANYBODY, ROOT
from paxos_rsm.server.etcd.rights import RIGHTS
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.store.codec import ops_left, part_from_pb
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import TOO_DEEP, TOO_MANY_OPS
from paxos_rsm.store.machine.validation import TXN_DEPTH_MAX, TXN_OPS_MAX, check
from paxos_rsm.v1 import kv_pb2 as pb

STEP_PARTS = 100
"""Number of conditions and operations in one step, which takes about 2 ms."""


class Screen:
    """The checks of one call. Its methods raise StatusError."""

    def __init__(self, calls: EtcdCalls, store: KeyValueMachine | None, path: str, caller: Claimant) -> None:
        """``path`` is the method's path in gRPC."""
        self._calls = calls
        self._store = store
        self._path = path
        self._claimant = caller
        self._login = Login(None)
        self._parts = 0

    @property
    def ops_max(self) -> int:
        """Maximum number of operations in a transaction."""
        return TXN_OPS_MAX if self._store is None else self._store.txn_ops_max

    async def step(self) -> None:
        """Lets the server do other work, and notice that the client has left."""
        await self._calls.large.pace.step()

    def require_size(self, size_bytes: int) -> None:
        """Refuses a request if it is too large with at least ``size_bytes``."""
        self._calls.refuse(None, size_bytes)

    async def require_caller(self) -> None:
        """Refuses a caller who may not use the method at all. Call this first."""
        identities = self._calls.identities
        service, _, method = self._path.rpartition(".")[2].partition("/")
        need = RIGHTS[service][method]
        if not identities.is_on or need is ANYBODY:
            return
        await self._calls.refresh()  # another server may have issued the token, or granted a right, just now
        self._login = identities.login_of(claim_of(self._claimant))
        caller = self._login.caller
        if (error := identities.refusal(caller, is_root=need is ROOT)) is not None:
            if identities.audit is not None:
                identities.audit.call("" if caller is None else caller.user, self._path, error.message)
            raise status_of(error)

    def require_shape(self, ops_left: int, depth: int) -> None:
        """Refuses a transaction that is nested too deep (``depth`` starts at 1), or has too many operations."""
        if depth > TXN_DEPTH_MAX:
            raise status_of(TOO_DEEP)
        if ops_left < 0:
            raise status_of(TOO_MANY_OPS)

    async def require_part(self, part: pb.Compare | pb.RequestOp) -> None:
        """Refuses an invalid or forbidden condition or operation. The operation must not be a transaction."""
        command = part_from_pb(part)
        error = check(command)
        if error is None and self._login.caller is not None:
            error = self._calls.identities.lasting_refusal(self._login, command)
        if error is not None:
            raise status_of(error)
        await self.count_part()

    async def count_part(self) -> None:
        """Counts a checked part, and lets other work run after every ``STEP_PARTS``."""
        self._parts += 1
        if not self._parts % STEP_PARTS:
            await self.step()

    async def require_txn(self, txn: pb.TxnRequest, ops_max: int, depth: int = 1) -> None:
        """Checks all parts of a transaction."""
        left = ops_left(txn, ops_max)
        self.require_shape(left, depth)
        await self.count_part()
        for compare in txn.compare:
            await self.require_part(compare)
        for operation in (*txn.success, *txn.failure):
            if operation.HasField("request_txn"):
                await self.require_txn(operation.request_txn, left, depth + 1)
            else:
                await self.require_part(operation)
