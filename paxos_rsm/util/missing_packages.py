"""Says what to do if a package is missing. In a clone, the usual cause is an environment that is not active."""

import os
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager

CLONE = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
"""The folder that contains the package."""
EXTRAS = {
    "bcrypt": "auth",
    "cryptography": "tls",
    "dotenv": "dotenv",
    "jwt": "auth",
    "msgspec": "objects",
    "opentelemetry": "otel",
}
"""The extra that installs each optional package."""


def extra_of(error: BaseException) -> str:
    """Returns the extra whose absence has caused ``error``, or an empty text."""
    if not isinstance(error, ModuleNotFoundError):
        return ""
    return EXTRAS.get((error.name or "").partition(".")[0], "")


def remedy(extra: str = "") -> str:
    """Returns the advice on how to install the dependencies of paxos_rsm, or those of an extra."""
    is_clone = all(os.path.exists(os.path.join(CLONE, name)) for name in ("Makefile", "pyproject.toml"))
    if not is_clone or sys.prefix != sys.base_prefix:  # some environment is active
        return f"pip install 'paxos-rsm[{extra}]'" if extra else "install paxos-rsm with its dependencies"
    activate = os.path.join(CLONE, ".venv", "bin", "activate")
    setup = "" if os.path.exists(activate) else f"make -C {shlex.quote(CLONE)} setup && "
    return f"the environment of this clone is not active. Run: {setup}. {shlex.quote(activate)}"


@contextmanager
def needs_extra(extra: str, feature: str) -> Iterator[None]:
    """Says how to install ``extra`` if an import in the block fails."""
    try:
        yield
    except ModuleNotFoundError as error:
        text = f"{feature} needs the package `{error.name}`: {remedy(extra)}"
        raise ModuleNotFoundError(text, name=error.name) from None


def explained(error: ModuleNotFoundError) -> ModuleNotFoundError:
    """Returns an import error with installation advice, or ``error`` itself if it already has some."""
    if not str(error).startswith("No module named"):
        return error
    name = "protobuf" if (error.name or "").startswith("google") else error.name
    return ModuleNotFoundError(
        f"paxos_rsm needs the package `{name}`: {remedy(extra_of(error))}", name=error.name
    )
