"""Commands that make exactly one call. ANSWERS has the fake server's responses to reads.

``shown`` runs a command and returns its JSON output. ``refused`` runs a command that must exit with ``code``
(default: 128, bad usage), and returns its error.
"""

import pytest

from paxos_rsm.cli import direct
from paxos_rsm.net.services import message_types
from tests.unit.cli.helpers import refused, run, shown

ANSWERS = {
    "Auth/UserList": {"users": ["ann", "bob"]},
    "Auth/RoleList": {"roles": ["app"]},
    "Auth/AuthStatus": {"enabled": True, "authRevision": 7},
    "Lease/LeaseLeases": {"leases": [{"ID": 255}]},
}


@pytest.mark.parametrize(
    ("line", "method", "fields", "printed"),
    [
        ("user list", "Auth/UserList", {}, "ann\nbob"),
        ("user delete {ann}", "Auth/UserDelete", {"name": "{ann}"}, "User {ann} deleted"),
        (
            "user grant-role a b",
            "Auth/UserGrantRole",
            {"user": "a", "role": "b"},
            "Role b is granted to user a",
        ),
        (
            "user revoke-role a b",
            "Auth/UserRevokeRole",
            {"name": "a", "role": "b"},
            "Role b is revoked from user a",
        ),
        ("role list", "Auth/RoleList", {}, "app"),
        ("role add app", "Auth/RoleAdd", {"name": "app"}, "Role app created"),
        ("role delete app", "Auth/RoleDelete", {"role": "app"}, "Role app deleted"),
        ("auth status", "Auth/AuthStatus", {}, "Authentication Status: true\nAuthRevision: 7"),
        ("lease list", "Lease/LeaseLeases", {}, "found 1 leases\n00000000000000ff"),
    ],
)
def test_a_command_sends_its_request_and_prints_the_response(monkeypatch, line, method, fields, printed):
    request_type, answer_type = message_types(method)
    answer = ANSWERS.get(method, {})

    def send(_settings, called, **given):
        assert (called, request_type(**given)) == (method, request_type(**fields))
        return answer_type(**answer)

    for name in ("ask_any", "change_once"):
        monkeypatch.delattr(direct, name)
    monkeypatch.setattr(direct, "ask_any" if method in ANSWERS else "change_once", send, raising=False)
    assert run(*line.split()).output == f"{printed}\n"
    assert shown(*line.split()).keys() >= answer.keys()


def test_errors_name_the_arguments_as_the_help_does():
    assert "Missing argument 'ROLE'" in refused("user", "grant-role", "ann")
    assert "Invalid value for 'NAME'" in refused("role", "delete", "\udcff")
