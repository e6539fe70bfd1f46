"""The Auth service: users, roles and permissions, as in etcd.

Changes go through the log, where the state machine checks the caller. Passwords do not: they are hashed and compared
here.

``Authenticate`` compares the password with the local state after a read index, and then proposes a random token with
the revision of that state. If users, roles or permissions have changed in between, it compares again.
A server that has lost its files and its leader may have the only copy of the data. It uses its local state as it is,
and issues a token that no other server knows, so that root can save a backup.

A session belongs to the name of its user. So before a user is created, the sessions of a deleted one with this name are
ended, by the entries that end silent sessions. The state machine could end them when it deletes the user, but then
members of earlier versions would have another state.
"""

import secrets
from collections.abc import Callable
from typing import Any

from paxos_rsm.calls.callers.identity import SERVER, status_of
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import StatusCode, StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.server.etcd import passwords
from paxos_rsm.server.etcd.service_calls import EtcdCalls
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.codec import command_from_request, encode_command, permission_to_pb
from paxos_rsm.store.key_ranges import ALL_FROM
from paxos_rsm.store.machine.access import (
    AUTH_FAILED,
    NO_PASSWORD,
    NOT_ENABLED,
    OLD_REVISION,
    ROLE_NOT_FOUND,
    ROOT,
    USER_NOT_FOUND,
    AccessControl,
)
from paxos_rsm.store.machine.access_commands import Authenticate, Permission, Right
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.v1 import access_pb2
from paxos_rsm.v1 import auth_pb2 as pb

TOKEN_BYTES = 24

ALL_KEYS = Permission(Right.READ_WRITE, b"", ALL_FROM)
"""The permission that RoleGet shows for the role ``root``, whatever was granted to it."""

NO_TOKEN = "access-control-is-off"
"""The answer to a login while access control is off. It is refused once access control is on, and clients log in again.

etcd returns an error instead. Go clients of etcd 3.4 that got it never send a token on that connection.
"""


class AuthService:
    def __init__(
        self, replica: ReplicaHandle, machine: KeyValueMachine | None, calls: EtcdCalls, bcrypt_cost: int
    ) -> None:
        self._bcrypt_cost = bcrypt_cost
        self._replica = replica
        self._has_store = machine is not None
        self._calls = calls
        self._checks: dict[tuple[str, bytes], passwords.PasswordCheck] = {}
        """By user and password hash."""
        calls.identities.watch(self._forget_old_passwords)

    @property
    def _access(self) -> AccessControl:
        return self._calls.identities.access

    # ---- changes -------------------------------------------------------------------------------------------

    async def _change(self, request: Any, call: ServerCall) -> Any:
        """Executes a request that changes users, roles or permissions, as a command in the log."""
        response_type = getattr(pb, type(request).__name__.replace("Request", "Response"))
        self._calls.refuse(None, request.ByteSize())
        if isinstance(request, access_pb2.AuthDisableRequest) and not self._access.is_enabled:
            await self._calls.read_index(call)
            if not self._access.is_enabled:
                return response_type(header=self._calls.headers.make())
        if not self._has_store:
            raise StatusError(
                StatusCode.UNIMPLEMENTED,
                "paxos_rsm: only the key-value store has access control, and this server runs another machine",
            )
        await self._hash_password(request)
        if isinstance(request, access_pb2.AuthUserAddRequest):
            await self._end_sessions_of(request.name, call)
        # A member that is cut off must not keep the change, and deliver it after later ones.
        await self._calls.read_index(call)
        # The state machine refuses these commands without a caller, even while access control is off.
        caller = self._calls.identities.caller(call) or SERVER
        answer = self._calls.response(await self._calls.submit_as(caller, command_from_request(request)))
        return response_type(header=answer.header)

    AuthEnable = AuthDisable = _change
    UserAdd = UserDelete = UserChangePassword = UserGrantRole = UserRevokeRole = _change
    RoleAdd = RoleDelete = RoleGrantPermission = RoleRevokePermission = _change

    async def _end_sessions_of(self, name: str, call: ServerCall) -> None:
        """Ends the remaining sessions of a deleted user, because a new user of this name could read their results."""
        async with self._calls.in_etcds_words():
            while True:
                await self._calls.read_index(call)
                if name in self._access.users or not self._replica.end_sessions_of(name):
                    return

    async def _hash_password(self, request: Any) -> None:
        """Replaces the password in a request by its hash, so that the password never enters the log."""
        is_new = isinstance(request, access_pb2.AuthUserAddRequest)
        if not is_new and not isinstance(request, access_pb2.AuthUserChangePasswordRequest):
            return
        if request.hashedPassword and not request.password:
            raise StatusError(
                StatusCode.INVALID_ARGUMENT,
                "paxos_rsm: hashedPassword is not supported; send password instead",
            )
        password, request.password, request.hashedPassword = request.password, "", ""
        # As in etcd, a user may be created with an empty password, but a password that is changed to an empty one
        # matches nothing.
        has_password = not request.options.no_password if is_new else bool(password)
        if has_password:
            request.hashedPassword = await passwords.hashed(password, self._bcrypt_cost)

    async def Authenticate(
        self, request: pb.AuthenticateRequest, call: ServerCall
    ) -> pb.AuthenticateResponse:
        audit, status = self._calls.identities.audit, self._replica.status()
        is_rescue = bool(status.repair_error) and not status.leader
        if not is_rescue:
            await self._calls.redirect_go_client(call)
        try:
            response = await self._log_in(request, call, is_rescue)
        except StatusError as error:
            if audit is not None and self._calls.identities.is_on:
                audit.login(request.name, error.details)
            if error.code == StatusCode.UNAVAILABLE:
                # Not etcd's message: its Go client would give up a watch for which it logs in.
                raise StatusError(error.code, f"paxos_rsm: no login at present: {error.details}") from None
            raise
        if audit is not None:
            audit.login(request.name)
        return response

    async def _log_in(
        self, request: pb.AuthenticateRequest, call: ServerCall, is_rescue: bool
    ) -> pb.AuthenticateResponse:
        """Checks the password and issues a token. Starts again if users or roles have changed meanwhile.

        A server that has lost both its files and its leader (``is_rescue``) uses only its local state.
        """
        # etcd's Go client logs in for a watch with the watch's metadata, and gives the watch up if that fails.
        if not is_rescue:
            await self._calls.need_leader(call, waits=True)
        while True:
            if is_rescue:
                self._calls.require_state()
            else:
                await self._calls.read_index(call)
            access = self._access
            if not self._has_store:
                raise status_of(NOT_ENABLED)
            if not access.is_enabled:
                return pb.AuthenticateResponse(header=self._calls.headers.make(), token=NO_TOKEN)
            revision, user = access.revision, access.users.get(request.name)
            if user is None:
                raise status_of(AUTH_FAILED)
            if user.password_hash is None:
                raise status_of(NO_PASSWORD)
            if not await self._check_of(request.name, user.password_hash).matches(request.password):
                raise status_of(AUTH_FAILED)
            if revision != self._access.revision:
                continue
            signed = self._calls.identities.signed
            if signed is not None:
                token = signed.issue(request.name, revision)
                return pb.AuthenticateResponse(header=self._calls.headers.make(), token=token)
            token = secrets.token_urlsafe(TOKEN_BYTES)
            login = Authenticate(request.name, token, revision)
            if is_rescue:
                self._calls.identities.admit(login)
                return pb.AuthenticateResponse(header=self._calls.headers.make(), token=token)
            result = await self._calls.submit_as(SERVER, encode_command(login))
            if result != OLD_REVISION:
                return pb.AuthenticateResponse(header=self._calls.response(result).header, token=token)

    def _check_of(self, name: str, password_hash: bytes) -> passwords.PasswordCheck:
        if (name, password_hash) not in self._checks:
            self._checks[name, password_hash] = passwords.PasswordCheck(password_hash)
        return self._checks[name, password_hash]

    def _forget_old_passwords(self) -> None:
        for name, password_hash in list(self._checks):
            user = self._access.users.get(name)
            if user is None or user.password_hash != password_hash:
                del self._checks[name, password_hash]

    # ---- reads ---------------------------------------------------------------------------------------------

    async def _authorize_read(
        self, call: ServerCall, is_allowed: Callable[[Caller], bool] = lambda _: False
    ) -> AccessControl:
        """Waits for a read index. Raises StatusError unless the caller is an administrator or ``is_allowed`` holds."""
        await self._calls.read_index(call)
        caller = self._calls.identities.caller(call)
        error = None if caller is None else self._access.may_administer(caller)
        if caller is not None and error is not None and not is_allowed(caller):
            raise status_of(error)
        return self._access

    async def AuthStatus(self, _request: pb.AuthStatusRequest, call: ServerCall) -> pb.AuthStatusResponse:
        access = await self._authorize_read(call, lambda _: True)
        header = self._calls.headers.make()
        return pb.AuthStatusResponse(header=header, enabled=access.is_enabled, authRevision=access.revision)

    async def UserGet(self, request: pb.AuthUserGetRequest, call: ServerCall) -> pb.AuthUserGetResponse:
        access = await self._authorize_read(call, lambda caller: caller.user == request.name)
        user = access.users.get(request.name)
        if user is None:
            raise status_of(USER_NOT_FOUND)
        return pb.AuthUserGetResponse(header=self._calls.headers.make(), roles=user.roles)

    async def UserList(self, _request: pb.AuthUserListRequest, call: ServerCall) -> pb.AuthUserListResponse:
        access = await self._authorize_read(call)
        return pb.AuthUserListResponse(header=self._calls.headers.make(), users=sorted(access.users))

    async def RoleGet(self, request: pb.AuthRoleGetRequest, call: ServerCall) -> pb.AuthRoleGetResponse:
        def has_role(caller: Caller) -> bool:
            user = self._access.users.get(caller.user)
            return user is not None and request.role in user.roles

        permissions = (await self._authorize_read(call, has_role)).roles.get(request.role)
        if permissions is None:
            raise status_of(ROLE_NOT_FOUND)
        if request.role == ROOT:
            permissions = (ALL_KEYS,)
        return pb.AuthRoleGetResponse(
            header=self._calls.headers.make(), perm=[permission_to_pb(each) for each in permissions]
        )

    async def RoleList(self, _request: pb.AuthRoleListRequest, call: ServerCall) -> pb.AuthRoleListResponse:
        access = await self._authorize_read(call)
        return pb.AuthRoleListResponse(header=self._calls.headers.make(), roles=sorted(access.roles))
