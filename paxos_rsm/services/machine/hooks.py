"""Gives the logged time to the *hooks*: the user's methods that servers and test tools call directly.

A hook may use a helper that drops expired entries, for example, and that helper must never see the real time.

A member that was killed refuses changed code (``server/bootstrap/machine_code.py``), so wrapping must keep the hash of
the user's class. That hash follows ``wraps`` and ignores a ``partialmethod``. Set nothing else on the class.
"""

from collections.abc import Callable
from functools import partial, partialmethod, wraps
from inspect import getattr_static, isfunction
from typing import Any

from paxos_rsm.util.running import RUNNING, HasTime, run_as

HOOK_NAMES = ("digest", "running_digest", "has_changed", "has_read_time", "part_of")


def wrap_hooks(cls: type, machine_class: type) -> None:
    """Wraps the hooks that ``cls`` defines or gets from a mixin. ``machine_class`` is ServiceMachine."""
    for name in HOOK_NAMES:
        hook = getattr_static(cls, name, None)
        if not isfunction(hook) or hook is getattr(machine_class, name, None):
            continue
        if name in vars(cls):
            setattr(cls, name, _with_logged_time(hook))
        else:
            setattr(cls, name, partialmethod(_call_inherited, cls, name))


def _with_logged_time(hook: Callable[..., Any]) -> Callable[..., Any]:
    @wraps(hook)
    def call(self: HasTime, *arguments: Any, **options: Any) -> Any:
        code = RUNNING.code
        is_called_by_service = isinstance(code, tuple) and code[0] is self
        if not is_called_by_service:  # a hook that a command calls keeps the command's IDs
            code = (self, None)
        return run_as(code, partial(hook, self, *arguments, **options))

    return call


@_with_logged_time
def _call_inherited(self: HasTime, cls: Any, name: str, /, *arguments: Any, **options: Any) -> Any:
    """Calls the hook of a mixin. A copy of it in ``cls`` would hide the hooks of a subclass's other bases."""
    return getattr(super(cls, self), name)(*arguments, **options)
