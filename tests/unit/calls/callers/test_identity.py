"""Who makes a call: tokens and when they end, certificates, and calls without either."""

from types import SimpleNamespace

import pytest

from paxos_rsm.calls.callers.identity import SERVER, Claim, Identities, claim_of
from paxos_rsm.calls.callers.signed_tokens import SignedTokens
from paxos_rsm.machines.base import Caller
from paxos_rsm.net import failures
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.access import INVALID_TOKEN, OLD_REVISION, ROOT, USER_EMPTY, USER_NOT_FOUND
from paxos_rsm.store.machine.access_commands import (
    AddUser,
    Authenticate,
    ChangePassword,
    DeleteUser,
    GrantRole,
    SwitchAccessControl,
)
from paxos_rsm.store.machine.machine import KeyValueMachine
from paxos_rsm.store.machine.types import KvError, Range


class Stage:
    """Access control with root and ann, and a clock that the test moves."""

    def __init__(self):
        self.now = 0.0
        self.machine = KeyValueMachine(KvCodec())
        self.identities = Identities(self.machine, 10.0, lambda: self.now)
        self.identities.start()
        self.run(AddUser(ROOT, b"#"), GrantRole(ROOT, ROOT), AddUser("ann", b"#"), SwitchAccessControl(True))

    def run(self, *commands):
        """Executes commands as root, and checks that they succeed."""
        caller = SERVER._replace(user=ROOT)
        for command in commands:
            result = self.machine.execute(command, caller)
            assert not isinstance(result, KvError), result

    def log_in(self, user, token):
        self.run(Authenticate(user, token, self.machine.access.revision))

    def user(self, token):
        """Returns the user that a token identifies. Raises if the token is invalid."""
        caller = self.identities.caller(call(("token", token)))
        assert caller == Caller(caller.user, self.machine.access.revision, is_relayed=True)
        return caller.user


def call(*metadata, name=None):
    """Returns a fake call with this metadata and, if ``name`` is set, a client certificate of that name."""
    certificate = {"subject": ((("commonName", name),),)} if name is not None else None
    return SimpleNamespace(invocation_metadata=lambda: metadata, certificate=lambda: certificate)


def test_a_token_lives_while_it_is_used():
    """Tokens expire after 10 s without use."""
    stage = Stage()
    stage.log_in("ann", "used")
    stage.log_in("ann", "idle")
    for stage.now in (6.0, 12.0, 18.0):
        assert stage.user("used") == "ann"
    with pytest.raises(StatusError, match="invalid auth token"):
        stage.user("idle")
    stage.now = 50.0
    stage.log_in(ROOT, "new")
    assert list(stage.identities._tokens) == ["new"]


def test_a_login_does_not_visit_the_other_tokens():
    """A login compares at most one expiry time, however many tokens exist."""

    class Time(float):
        def __ge__(self, other):
            compared.append(other)
            return float(self) >= other

    stage, compared = Stage(), []
    stage.now = Time()
    for number in range(100):
        stage.log_in("ann", str(number))
    assert 0 < len(compared) <= 100


def test_the_logins_of_a_replayed_log_are_not_kept():
    stage = Stage()
    stage.identities = Identities(stage.machine)
    stage.log_in("ann", "replayed")
    assert not stage.identities._tokens


@pytest.mark.parametrize(
    "command", [DeleteUser("ann"), ChangePassword("ann", b"##"), SwitchAccessControl(False)]
)
def test_a_token_ends_with_its_user_its_password_and_access_control(command):
    stage = Stage()
    changes = []
    stage.identities.watch(lambda: changes.append(None))
    stage.log_in("ann", "hers")
    assert not changes

    stage.run(command)
    assert len(changes) == 1
    if isinstance(command, SwitchAccessControl):
        assert stage.identities.caller(call(("token", "hers"))) is None
        stage.run(SwitchAccessControl(True))
    with pytest.raises(StatusError, match="invalid auth token"):
        stage.user("hers")


def test_a_restored_state_ends_all_tokens():
    stage = Stage()
    stage.log_in("ann", "hers")
    changes = []
    stage.identities.watch(lambda: changes.append(None))
    stage.identities.installing(True)
    stage.machine.restore(stage.machine.snapshot())  # runs in a thread, which must not call `changed`
    assert not changes

    stage.identities.installing(False)
    assert len(changes) == 1
    with pytest.raises(StatusError, match="invalid auth token"):
        stage.user("hers")


def test_a_login_outlives_its_token_but_not_the_password():
    stage = Stage()
    identities, read = stage.identities, Range(b"a")
    stage.log_in(ROOT, "first")
    login, certified = identities.login(call(("token", "first"))), identities.login(call(name=ROOT))

    # The token expires and the state is restored, but the login stays valid.
    stage.now = 50.0
    stage.run(AddUser("bob", b"#"))
    stage.machine.restore(stage.machine.snapshot())
    stage.identities.installing(False)
    assert identities.lasting_refusal(login, read) is None

    # A new password ends the login by token, not the one by certificate.
    stage.run(ChangePassword(ROOT, b"##"))
    assert identities.lasting_refusal(login, read) == INVALID_TOKEN
    assert identities.lasting_refusal(certified, read) is None
    stage.run(SwitchAccessControl(False))
    assert identities.lasting_refusal(login, read) is None


def test_a_new_user_does_not_continue_the_login_of_a_deleted_one():
    stage = Stage()
    stage.log_in("ann", "hers")
    login = stage.identities.login(call(("token", "hers")))
    assert stage.identities.session_refusal(login) is None

    stage.run(DeleteUser("ann"))
    assert stage.identities.session_refusal(login) == INVALID_TOKEN
    assert stage.identities.session_refusal(stage.identities.login(call(name="ann"))) == USER_NOT_FOUND

    stage.run(AddUser("ann", b"another salt"))
    assert stage.identities.session_refusal(login) == INVALID_TOKEN
    assert stage.identities.session_refusal(stage.identities.login(call(name="ann"))) is None
    assert stage.identities.session_refusal(stage.identities.login(call())) == USER_EMPTY


def test_a_token_takes_precedence_over_a_certificate():
    assert claim_of(call(("token", "a"), ("authorization", "b"), name="ann")) == Claim("a")
    assert claim_of(call(("authorization", "Bearer b"), name="ann")) == Claim("b")
    assert claim_of(call(name="ann")) == Claim(None, "ann")
    assert claim_of(call(("grpcgateway-accept", "*/*"), name="gateway")) == Claim(None)
    assert claim_of(call()) == Claim(None)
    assert "secret" not in repr(Claim("secret"))

    stage = Stage()
    assert stage.identities.caller(call(name="ann")) == Caller("ann", stage.machine.access.revision, True)
    assert stage.identities.caller(call()) == Caller("", 0, is_relayed=True)


def test_without_a_store_there_are_no_users():
    identities = Identities(None)
    assert not identities.is_on
    assert identities.caller(call(("token", "x"))) is None
    assert identities.refusal(None, is_root=True) is None


def test_a_signed_token_is_valid_for_its_revision():
    stage = Stage()
    signed = SignedTokens("HS256", b"s" * 32, b"s" * 32, 60.0)
    identities = Identities(stage.machine, signed=signed)
    revision = stage.machine.access.revision
    token = {user: signed.issue(user, revision) for user in ("ann", ROOT)}
    assert identities.caller(call(("token", token["ann"]))) == Caller("ann", revision, is_relayed=True)
    assert not identities.is_unknown(Claim(token["ann"]))
    assert identities.is_unknown(Claim(signed.issue("ann", revision + 1)))
    with pytest.raises(StatusError, match="invalid auth token"):
        identities.caller(call(("token", "nonsense")))

    stage.run(AddUser("bob", b"#"))
    with pytest.raises(StatusError, match="revision of auth store is old"):
        identities.caller(call(("token", token["ann"])))

    # Administrators go on adding users, but the state machine refuses them keys.
    administrator = identities.caller(call(("token", token[ROOT])))
    assert administrator == Caller(ROOT, revision, is_relayed=True)
    assert identities.command_refusal(administrator, Range(b"a")) == OLD_REVISION


def test_clients_know_the_messages_after_which_they_log_in_again():
    """Only these tell them apart from other refusals with the same status."""
    ours = (failures.INVALID_TOKEN, failures.NO_USER, failures.UNKNOWN_USER, failures.OLD_REVISION)
    assert ours == tuple(each.message for each in (INVALID_TOKEN, USER_EMPTY, USER_NOT_FOUND, OLD_REVISION))
