"""Lets a command that is typed into a shell act as the systemd unit would: as its user, and with its settings."""

import errno
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import click

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.output import note, warn
from paxos_rsm.config import ServerConfig, load_config
from paxos_rsm.config.definitions import IDENTITY
from paxos_rsm.config.sources import CONFIG_FILE_VARIABLE, variables_in
from paxos_rsm.util.os import accounts, system


@contextmanager
def as_owner(directory: Path, file_name: str = IDENTITY) -> Iterator[None]:
    """Makes root write as the owner of ``directory`` in this block. Changes nothing for other users.

    Files of root would lock the owner out, and a later ``chown`` would follow the owner's links. If the directory has
    ``file_name``, the owner of that file counts, because root may have used the directory all along. If the directory
    is missing, the nearest one above it counts.
    """
    owner = _owner_of(directory, file_name) if accounts.is_root() else None
    with ExitStack() as stack:
        if owner is not None and owner.st_uid:
            name = accounts.user_name(owner.st_uid)
            try:
                stack.enter_context(accounts.as_user(owner.st_uid, owner.st_gid))
            except OSError as error:
                if error.errno != errno.EINVAL:  # the owner does not exist in this container
                    warn(f"cannot act as {name}, so new files in {directory} belong to root")
            _require_readable_installation(name, directory)
        yield


def _owner_of(directory: Path, file_name: str) -> os.stat_result | None:
    """Returns the status of ``file_name`` in ``directory``, or else of the nearest existing directory."""
    with suppress(OSError):
        return (directory / file_name).lstat()
    directory = Path(os.path.realpath(directory))
    for path in (directory, *directory.parents):
        with suppress(OSError):
            return path.stat()
    return None


def _require_readable_installation(user: str, directory: Path) -> None:
    """Raises Failure if later imports would fail."""
    for file in (os.__file__, click.__file__, __file__):
        try:
            os.listdir(os.path.dirname(file))
        except PermissionError:
            raise Failure(
                f"{directory} belongs to the user {user}, who may not read this program ({file}). Nothing was "
                f"changed. Use an installation that {user} may read, such as that of the service"
            ) from None


def repair_config(flags: Mapping[str, Any], file: Path | None, *, needs_data: bool) -> ServerConfig:
    """Loads the settings for a command that repairs a data directory. Raises ConfigError.

    A shell lacks the systemd service's settings. They are loaded if the user gave no configuration file, name or
    initial cluster, and the data directory is the service's. With ``needs_data``, they are also loaded if the user
    gave no directory and the default directory has no data.
    """
    warnings: list[str] = []
    config = load_config(flags, os.environ, file, warn=warnings.append, note=note)
    service = Path(system.SERVICE_SETTINGS)
    names_a_member = config.initial_cluster or config.name != ServerConfig().name
    if file is None and not names_a_member and not os.environ.get(CONFIG_FILE_VARIABLE) and service.exists():
        if config.data_dir and os.access(service, os.R_OK):
            means_service = config.directory.resolve() == load_config({}, {}, service).directory.resolve()
        else:
            means_service = (
                needs_data and not config.data_dir and not os.path.exists(config.directory / IDENTITY)
            )
        if means_service:
            click.echo(f"using the settings of the service in {service}", err=True)
            file = service
            config = load_config(flags, os.environ, file, warn=warnings.append)
    for message in dict.fromkeys(warnings):
        warn(message)
    if file == service:  # for the modules of --machine and --object
        sys.path += filter(None, variables_in(file).get("PYTHONPATH", "").split(os.pathsep))
    return config
