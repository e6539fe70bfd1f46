"""The commands of access control: they survive their encoding, and never show a secret."""

from paxos_rsm.store.codec import decode_command, encode_command
from paxos_rsm.store.machine.access import User
from paxos_rsm.store.machine.access_commands import (
    AddUser,
    Authenticate,
    ChangePassword,
    GrantPermission,
    Permission,
    RevokePermission,
    Right,
    SwitchAccessControl,
)


def test_commands_survive_their_encoding_and_never_show_a_secret():
    for command in (
        SwitchAccessControl(True),
        SwitchAccessControl(False),
        AddUser("a", b"#"),
        AddUser("a", None),
        GrantPermission("r", Permission(Right.READ_WRITE, b"a", b"b")),
        GrantPermission("r", None),
        Authenticate("a", "t", 4),
        RevokePermission("r", b"a", b"b"),
    ):
        assert decode_command(encode_command(command)) == command
    secret = b"SECRET"
    for secretive in (
        User(secret),
        AddUser("a", secret),
        ChangePassword("a", secret),
        Authenticate("a", "SECRET", 1),
    ):
        assert "SECRET" not in f"{secretive!r} {secretive}"
