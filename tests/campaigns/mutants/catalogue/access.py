"""Access control and TLS: each bug skips one check of a permission or a certificate.

The simulator finds those of the state machine. A whole program and tests find those of servers.
"""

from tests.campaigns.mutants.mutant import Mutant

SERVICE_TESTS = "tests/unit/server/etcd/test_auth_service.py"

USERS = (("users", 0.15),)

ACCESS = (
    Mutant(
        name="failure-branch-is-not-checked",
        at="store.machine.permission_checks:refusal",
        old="(*command.success, *command.failure)",
        new="command.success",
        rule="permissions",
        why="a transaction whose condition fails writes keys that its user may not write",
        world=(*USERS, ("servers", 1), ("phase2", 0), ("reads", 0.1), ("objects", False)),
    ),
    Mutant(
        name="previous-value-needs-no-right",
        at="store.machine.permission_checks:refusal",
        old="or (access.may(caller, command.key) if command.prev_kv else None)",
        new="",
        rule="permissions",
        why="a user who may only write a key reads it with prev_kv",
        world=USERS,
    ),
    Mutant(
        name="right-outlives-its-place-in-the-log",
        at="store.machine.access:AccessControl.may",
        old="caller.revision < self.revision",
        new="False",
        rule="permissions",
        why="a command of a user who was deleted and created again while it was on its way is executed",
        world=USERS,
    ),
    Mutant(
        name="watch-outlives-its-right",
        at="server.etcd.watch.watch_service:_WatchCall.check_rights",
        old="self._service.identities.lasting_refusal(watch.login, watch.range)",
        new="None",
        rule="permissions",
        why="a watch continues after its user has lost the permission",
        tests=(f"{SERVICE_TESTS}::test_a_watch_ends_when_its_right_is_taken_away",),
    ),
    Mutant(
        name="login-outlives-its-password",
        at="calls.callers.identity:Identities.has_ended",
        old="password_hash != self._password_hash(caller.user)",
        new="False",
        rule="permissions",
        why="a watch or a waiting lock continues after its user has got another password",
        tests=(f"{SERVICE_TESTS}::test_a_password_change_ends_watches_lock_waits_and_observers",),
    ),
    Mutant(
        name="new-user-inherits-sessions",
        at="server.etcd.auth_service:AuthService._change",
        old="await self._end_sessions_of(request.name, call)",
        new="pass",
        rule="permissions",
        why="a new user opens the session of a deleted one with the same name, and reads its results",
        tests=(f"{SERVICE_TESTS}::test_a_new_user_does_not_inherit_the_sessions_of_a_deleted_one",),
    ),
    Mutant(
        name="reads-need-no-right",
        at="calls.callers.identity:Identities.query_refusal",
        old="self._machine.query_refusal(caller, request)",
        new="None",
        rule="permissions",
        why="a server answers the reads of its clients without checking them",
        program="identities",
    ),
    Mutant(
        name="any-certificate-is-a-members",
        at="slot_log.transport.peer_tls:PeerTls.refusal",
        old="not any(covers(certificate, host) for host in hosts)",
        new="False",
        rule="identities",
        why="the peer port accepts the certificate of a client",
        program="identities",
    ),
    Mutant(
        name="service-port-ignores-revocation",
        at="server.tls.contexts:_client_side_files",
        old="if ca_file else",
        new='if ca_file and port == "client" else',
        rule="a revoked certificate is refused",
        why="a revoked caller keeps calling the service port",
        tests=(
            "tests/integration/services/test_service_port.py::"
            "test_a_revoked_caller_loses_its_connections_and_gets_no_new_ones",
        ),
    ),
)
