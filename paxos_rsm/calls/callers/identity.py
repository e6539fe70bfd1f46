"""Finds out which user makes a call.

A call has a *claim*: the common name of a verified client certificate, or a token from ``Authenticate`` in the metadata
``token`` or ``authorization``, as in etcd.

Tokens go through the log, so every server learns them. A call with an unknown token first waits for a read index
(:meth:`Identities.is_unknown`). Tokens are not part of the replicated state: a server that has restarted or loaded a
snapshot does not know older ones, and its clients authenticate again. Each server ends a token by its own clock when it
was not used for some time. With ``--auth-token jwt``, tokens are signed instead (``signed_tokens.py``).

**Lasting calls.** A watch, an observer, a waiting lock and a session stream keep their :class:`Login`. It ends when the
user gets another password or is deleted, but not when the token ends by time. Calls that began while access control was
off end when it is enabled, with an error after which clients log in.

A caller has the present revision of the access control, so a command is refused if rights change between the check here
and the execution of the command. A signed token is only valid for the revision at which its user logged in. As in
etcd, administrators can use an older one for everything except keys.
"""

import time
from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from paxos_rsm.calls.callers.signed_tokens import SignedTokens, SignedUser
from paxos_rsm.calls.observers import Auditor
from paxos_rsm.machines.base import Caller
from paxos_rsm.net.builtin.codes import RpcError, StatusCode, StatusError
from paxos_rsm.net.builtin.metadata import Metadata
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.tls.tls import common_name
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.access import (
    INVALID_TOKEN,
    OLD_REVISION,
    USER_EMPTY,
    USER_NOT_FOUND,
    AccessControl,
)
from paxos_rsm.store.machine.access_commands import (
    AccessCommand,
    Authenticate,
    ChangePassword,
    DeleteUser,
    SwitchAccessControl,
)
from paxos_rsm.store.machine.machine import NOBODY, KeyValueMachine
from paxos_rsm.store.machine.types import Command, KvError

LOG_IN = KvError(StatusCode.UNAVAILABLE, "paxos_rsm: access control was enabled; log in and try again")
"""Ends calls that began without a user. Clients that have a password continue with another call."""

SERVER = Caller("", 1, is_relayed=True)
"""The caller of a server's own commands. It may only set the rules, compact, and make tokens valid."""

_NOBODY = NOBODY._replace(is_relayed=True)

TOKEN_FIELDS = ("token", "authorization")
GATEWAY_FIELD = "grpcgateway-accept"


class Claim(NamedTuple):
    token: str | None
    certified_name: str = ""

    def __repr__(self) -> str:
        return "Claim(...)"


class Claimant(Protocol):
    """A call, or a request of the JSON API that will become one."""

    def invocation_metadata(self) -> Metadata: ...

    def certificate(self) -> Mapping[str, Any] | None: ...


def claim_of(call: Claimant) -> Claim:
    """Returns the token in a call's metadata or, without one, the common name of its client certificate."""
    metadata = dict(reversed(call.invocation_metadata()))
    for name in TOKEN_FIELDS:
        value = metadata.get(name)
        if value is not None:
            return Claim(str(value).removeprefix("Bearer "))
    # As in etcd, a gateway's certificate says nothing about its clients. Calls of our own gateway have none.
    if GATEWAY_FIELD in metadata:
        return Claim(None)
    certificate = call.certificate()
    return Claim(None, common_name(certificate) if certificate else "")


def status_of(error: KvError) -> StatusError:
    return StatusError(StatusCode(error.code), error.message)


class Login(NamedTuple):
    """The user of a long-lived call."""

    caller: Caller | None
    """None if access control was off."""
    password_hash: bytes | None = None
    """The user's password at that time, if a token identified the user. A new password ends the login."""

    def __repr__(self) -> str:
        return f"Login({self.caller!r})"


class CallOrigin(NamedTuple):
    """Who makes a call, as operators see it."""

    address: str
    user: str
    """Empty: neither a token nor a certificate names a user."""


class _Token(NamedTuple):
    user: str
    ends_at: float


class Identities:
    """The tokens that are valid at this server, and the callers that they identify."""

    def __init__(
        self,
        store: KeyValueMachine | None,
        ttl_s: float = 300.0,
        clock: Callable[[], float] = time.monotonic,
        signed: SignedTokens | None = None,
        audit: Auditor | None = None,
    ) -> None:
        # Another state machine has no access control. It is off in an empty store.
        self._machine = KeyValueMachine(KvCodec()) if store is None else store
        self._ttl_s = ttl_s
        self._clock = clock
        self._tokens: OrderedDict[str, _Token] = OrderedDict()
        """Sorted by expiry, the next one first."""
        self.signed = signed
        """None: tokens are simple."""
        self.audit = audit
        self._watchers: list[Callable[[], None]] = []

    @property
    def is_on(self) -> bool:
        return self._machine.access.is_enabled

    @property
    def access(self) -> AccessControl:
        return self._machine.access

    def watch(self, changed: Callable[[], None]) -> None:
        """Calls ``changed`` when rights may have changed, before anything is answered from the new state."""
        self._watchers.append(changed)

    def is_unknown(self, claim: Claim) -> bool:
        """Whether the call has a token that this server does not know, but may learn of with the next slots."""
        if not self.is_on or claim.token is None:
            return False
        if self.signed is None:
            return claim.token not in self._tokens
        user = self.signed.user(claim.token)
        return user is not None and user.revision > self._machine.access.revision

    def caller(self, call: ServerCall) -> Caller | None:
        """Returns the caller of a unary call. None if access control is off. Raises StatusError for a bad token."""
        return self.login(call).caller

    def client_of(self, call: ServerCall) -> CallOrigin:
        """Returns who makes a call, without checking any rights. Does not raise."""
        address = address_of(call.peer())
        try:
            token, user = claim_of(call)
        except RpcError:  # invalid metadata
            return CallOrigin(address, "")
        if token is not None and self.signed is not None:
            user = signed.name if (signed := self.signed.user(token)) else ""
        elif token is not None:
            user = simple.user if (simple := self._tokens.get(token)) else ""
        return CallOrigin(address, user)

    def login(self, call: ServerCall) -> Login:
        """Returns the login of a long-lived call. Raises StatusError for a bad token."""
        return self.login_of(claim_of(call)) if self.is_on else Login(None)

    def login_of(self, claim: Claim) -> Login:
        """Returns the login that a token or certificate name stands for. Raises StatusError for a bad token."""
        if claim.token is None or not self.is_on:
            return Login(self.renewed(Caller(claim.certified_name, 0)))
        if self.signed is not None:
            caller = self._signed_caller(self.signed.user(claim.token))
        else:
            caller = Caller(self._use(claim.token), self._machine.access.revision, is_relayed=True)
        return Login(caller, self._password_hash(caller.user))

    def _password_hash(self, name: str) -> bytes | None:
        user = self._machine.access.users.get(name)
        return None if user is None else user.password_hash

    def has_ended(self, login: Login) -> bool:
        """Whether the user of a token has been deleted, or has a new password, since the login."""
        caller, password_hash = login
        if caller is None or password_hash is None or not self.is_on:
            return False
        return password_hash != self._password_hash(caller.user)

    def _signed_caller(self, user: SignedUser | None) -> Caller:
        """Returns the caller for a signed token's content. Raises StatusError if it is invalid or outdated."""
        if user is None:
            raise status_of(INVALID_TOKEN)
        access = self.access
        caller = Caller(user.name, min(user.revision, access.revision), is_relayed=True)
        # Watches, locks and sessions renew their callers, so an old token must not begin any.
        if user.revision != access.revision and access.may_administer(caller) is not None:
            raise status_of(OLD_REVISION)
        return caller

    def renewed(self, caller: Caller | None) -> Caller | None:
        """Returns the caller with the current revision of the access control. None if access control is off."""
        if not self.is_on:
            return None
        if caller is None or not caller.user:
            return _NOBODY
        return Caller(caller.user, self._machine.access.revision, is_relayed=True)

    def refusal(self, caller: Caller | None, *, is_root: bool = False) -> KvError | None:
        """Returns an error if the caller is not a known user, or lacks the role ``root`` when ``is_root``."""
        if not self.is_on:
            return None
        if caller is None or not caller.revision:
            return USER_EMPTY
        if caller.user not in self.access.users:  # the name in a certificate
            return USER_NOT_FOUND
        return self.access.may_administer(caller) if is_root else None

    def session_refusal(self, login: Login) -> KvError | None:
        """Returns the error that refuses a session, which only users may have. Access control must be enabled."""
        if self.has_ended(login):
            return INVALID_TOKEN
        caller = login.caller
        if caller is None or not caller.user:
            return USER_EMPTY
        return None if caller.user in self._machine.access.users else USER_NOT_FOUND

    def command_refusal(self, caller: Caller | None, command: Command) -> KvError | None:
        """Returns the error that refuses a caller a command at the present state, or None."""
        return None if caller is None else self._machine.refusal(caller, command)

    def lasting_refusal(self, login: Login, command: Command) -> KvError | None:
        """Returns the error that ends a long-lived call whose user is no longer allowed its command, or None."""
        if self.is_on and login.caller is None:
            return LOG_IN
        if self.has_ended(login):
            return INVALID_TOKEN
        caller = self.renewed(login.caller)
        return None if caller is None else self._machine.refusal(caller, command, is_repeated=True)

    def query_refusal(self, caller: Caller | None, request: bytes) -> bytes | None:
        """Like :meth:`command_refusal`, for an encoded query. Returns the encoded error."""
        caller = self.renewed(caller)
        return None if caller is None else self._machine.query_refusal(caller, request)

    def _use(self, token: str) -> str:
        """Returns the user of a token and renews it. Raises StatusError if it is not valid."""
        known = self._tokens.pop(token, None)
        now = self._clock()
        if known is None or known.ends_at <= now:
            raise status_of(INVALID_TOKEN)
        self._tokens[token] = _Token(known.user, now + self._ttl_s)
        return known.user

    def start(self) -> None:
        """Starts to learn tokens. A replayed log does not tell which tokens have expired."""
        self._machine.on_access_change = self._changed

    def admit(self, login: Authenticate) -> None:
        """Makes a token valid at this server only, without the log."""
        self._changed(login)

    def installing(self, begins: bool) -> None:
        """Ends all simple tokens once a snapshot has replaced the state. It does not tell which are still valid."""
        if not begins:
            self._tokens.clear()
            self._notify_watchers()

    def _changed(self, command: AccessCommand) -> None:
        """Updates the tokens after an access control command, and notifies the watchers unless it is a login."""
        now = self._clock()
        if isinstance(command, Authenticate):
            while self._tokens and next(iter(self._tokens.values())).ends_at <= now:
                self._tokens.popitem(last=False)
            self._tokens[command.token] = _Token(command.user, now + self._ttl_s)
            return
        if isinstance(command, SwitchAccessControl) and not command.enable:
            self._tokens.clear()
        elif isinstance(command, DeleteUser | ChangePassword):
            for token in [token for token, known in self._tokens.items() if known.user == command.name]:
                del self._tokens[token]
        self._notify_watchers()

    def _notify_watchers(self) -> None:
        for changed in self._watchers:
            changed()


def address_of(peer: str) -> str:
    """Returns a client's address without the prefix that gRPC adds for the address family."""
    return peer.removeprefix("ipv4:").removeprefix("ipv6:")
