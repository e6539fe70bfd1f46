"""Access control on a session stream.

The server adds the user to each frame, and checks each query right before it is executed. Only a user can register a
session, and no other user can open it again. Its stream ends when the user gets another password or is deleted.
"""

from paxos_rsm.calls.callers.identity import Claim, Identities, Login, claim_of, status_of
from paxos_rsm.errors import SessionExpired
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.slot_log.replica.handle import ReplicaHandle
from paxos_rsm.store.machine.access import OLD_REVISION

NO_LOGIN = Login(None)


class SessionAccess:
    """Identifies the user of one stream, and decides which session that user may have."""

    def __init__(self, identities: Identities, replica: ReplicaHandle) -> None:
        self._identities = identities
        self._replica = replica
        self._claim: Claim | None = None
        self.login = NO_LOGIN
        """The user of the latest message."""
        self._is_up_to_date = False
        """Whether this server's state is new enough to check who may open which session."""

    def identify(self, call: ServerCall) -> bool:
        """Sets ``login``. Returns False, once, for an unknown token: another server may have issued it just now."""
        identities = self._identities
        if not identities.is_on:
            self.login = NO_LOGIN
            return True
        if self._claim is None:
            self._claim = claim_of(call)
            if identities.is_unknown(self._claim):
                return False
        caller, password_hash = identities.login_of(self._claim)
        if caller != identities.renewed(caller):
            raise status_of(OLD_REVISION)  # a signed token that is only valid for administration
        self.login = NO_LOGIN if caller is None else Login(caller._replace(is_relayed=False), password_hash)
        return True

    def check_open(self, session: int, *, is_foreign: bool) -> bool:
        """Raises an error if the user may not open the session. Returns False if the server must catch up to decide.

        ``is_foreign`` says that the client got the session from a member that this server does not know.
        """
        caller = self.login.caller
        refusal = None if caller is None else self._identities.session_refusal(self.login)
        needs_current_state = is_foreign or (caller is not None and (session or refusal is not None))
        if needs_current_state and not self._is_up_to_date:
            # A server that lags behind does not know new members, the owners of new sessions, nor new users with
            # certificates.
            return False
        if is_foreign:
            raise SessionExpired(
                f"session {session:x} is of an earlier cluster with the same members; open a new one"
            )
        user = caller.user if caller else None
        if session and self._replica.state.owner_of(session) != user:
            raise SessionExpired(f"session {session:x} belongs to another user; open a new one")
        if refusal is not None:
            raise status_of(refusal)
        return True

    def mark_up_to_date(self) -> None:
        self._is_up_to_date = True

    def refusal(self) -> SessionExpired | StatusError | None:
        """Returns why the user may not keep an open session, or None. Access control must be enabled."""
        if self.login.caller is None:
            return SessionExpired("access control was enabled; open a new session")
        error = self._identities.session_refusal(self.login)
        return None if error is None else status_of(error)
