"""The commands that start other processes of this package.

``sys.executable`` is not always Python. It may be empty, a program that contains Python such as uWSGI, or a frozen
application. A frozen application runs our modules itself, if it has called :func:`freeze_support`.
"""

import os
import sys

from paxos_rsm.errors import ConfigError

RUN_FLAG = "--paxos-rsm-run"
"""First argument of a frozen application that is to run a module."""
MODULES = (
    "paxos_rsm.cli.__main__",
    "paxos_rsm.cli.admin.load_test",
    "paxos_rsm.cli.dev.worker",
    "paxos_rsm.cli.testing.forked_server",
    "paxos_rsm.cli.testing.load",
    "paxos_rsm.testing.local.proxy",
    "paxos_rsm.server.shared_process",
    "paxos_rsm.cli.jobs.guardian",
)
"""The modules that a frozen application may be asked to run."""
REMEDY = "name a Python with multiprocessing.set_executable"

_has_freeze_support = False


def freeze_support() -> None:
    """Lets a frozen application start servers. Call it before the application does anything else.

    In a process that was started as a server, it runs the server and raises SystemExit. With PyInstaller, the call is
    automatic.
    """
    global _has_freeze_support
    _has_freeze_support = True
    if is_frozen() and len(sys.argv) > 2 and sys.argv[1] == RUN_FLAG and sys.argv[2] in MODULES:
        import runpy

        module = sys.argv[2]
        del sys.argv[1:3]
        runpy.run_module(module, run_name="__main__")
        sys.exit()


def is_frozen() -> bool:
    return bool(getattr(sys, "frozen", False))


def runs_modules_itself() -> bool:
    """Whether :func:`module_command` starts this application again, and not Python."""
    return is_frozen() and _has_freeze_support and not _named_python()


def module_command(module: str) -> list[str]:
    """Returns the command that runs one of :data:`MODULES`. Raises ConfigError if there is none."""
    if runs_modules_itself():
        return [sys.executable, RUN_FLAG, module]
    flags = [] if _is_package_here() else ["-P"]
    return [python(), *flags, "-m", module.removesuffix(".__main__")]


def import_path() -> str:
    """Returns the PYTHONPATH with which another process can import whatever this one can.

    The working directory comes last, or a ``secrets.py`` in it would replace a module that this package needs. A server
    puts that directory first when it imports the user's class.
    """
    folders = dict.fromkeys(map(os.path.abspath, sys.path))
    last = None if _is_package_here() else os.getcwd()
    return os.pathsep.join(sorted(folders, key=lambda each: each == last))


def _is_package_here() -> bool:
    """Whether this package is in the working directory, as in a checkout that is not installed."""
    try:
        return os.path.samefile(os.path.dirname(os.path.dirname(__file__)), "paxos_rsm")
    except OSError:
        return False


def python() -> str:
    """Returns the path of a Python like the one that runs this process. Raises ConfigError if there is none."""
    if named := _named_python():
        return named
    if is_frozen():
        support = "" if _has_freeze_support else "call paxos_rsm.freeze_support() at its start, or "
        raise ConfigError(f"{sys.executable} is a frozen application, not Python; {support}{REMEDY}")
    if "python" in os.path.basename(sys.executable or "").lower():
        return sys.executable
    name = f"python{sys.version_info.major}.{sys.version_info.minor}"
    for prefix in (sys.exec_prefix, sys.base_exec_prefix):
        found = os.path.join(prefix, "bin", name)
        if os.access(found, os.X_OK):
            return found
    raise ConfigError(
        f"sys.executable is {sys.executable!r}, not Python, and {sys.exec_prefix} has no bin/{name}; {REMEDY}"
    )


def _named_python() -> str:
    """Returns the argument of ``multiprocessing.set_executable``, or an empty text."""
    spawn = sys.modules.get("multiprocessing.spawn")
    named = "" if spawn is None else os.fsdecode(spawn.get_executable() or "")
    return "" if named == sys.executable else named
