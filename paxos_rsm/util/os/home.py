"""Paths in the home directory, as users write them."""

from pathlib import Path

from paxos_rsm.errors import ConfigError


def with_home(path: str | Path) -> Path:
    """Replaces ``~`` at the start of a path. Raises ConfigError if the user has no home directory."""
    try:
        return Path(path).expanduser()
    except RuntimeError:
        raise ConfigError(
            f"{path} is in the home directory of a user who has none; give the full path, or set HOME"
        ) from None
