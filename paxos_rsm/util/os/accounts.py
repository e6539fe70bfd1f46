"""The operating system's user accounts: their names, and how root acts as one of them."""

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

try:
    import pwd
except ImportError:  # Windows, where only clients run
    pwd = None  # type: ignore[assignment]

CAPABILITIES_VERSION = 0x20080522
"""_LINUX_CAPABILITY_VERSION_3 of capget(2)."""
KEPT_CAPABILITIES = 1 << 2 | 1 << 10
"""CAP_DAC_READ_SEARCH and CAP_NET_BIND_SERVICE."""


def is_root() -> bool:
    return hasattr(os, "geteuid") and os.geteuid() == 0


def user_name(user: int) -> str:
    """Returns the name of a user, or the number if there is none."""
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:
        return str(user)


@contextmanager
def as_user(user: int, group: int) -> Iterator[None]:
    """Makes root act as another user in this block. ``group`` is for a user without an account. Raises OSError.

    On Linux, this thread and those that it starts may still read every file and listen on every port. So keys, backups
    and the program itself need not be readable by that user.
    """
    try:
        account = pwd.getpwuid(user)
        group, groups = account.pw_gid, os.getgrouplist(account.pw_name, account.pw_gid)
    except KeyError:
        groups = [group]
    import ctypes  # takes some milliseconds, which clients save. The other user may be unable to read it

    with ExitStack() as undo:
        original = os.getgroups(), os.getegid()
        os.setgroups(groups)
        undo.callback(os.setgroups, original[0])
        os.setegid(group)
        undo.callback(os.setegid, original[1])
        os.seteuid(user)
        undo.callback(os.seteuid, 0)
        header = (ctypes.c_uint32 * 2)(CAPABILITIES_VERSION, 0)
        sets = (ctypes.c_uint32 * 6)()  # effective, permitted and inheritable: low words, then high words
        if sys.platform == "linux" and ctypes.CDLL(None).capget(header, sets) == 0:
            sets[0] = sets[1] & KEPT_CAPABILITIES  # effective = permitted & kept
            ctypes.CDLL(None).capset(header, sets)
        yield
