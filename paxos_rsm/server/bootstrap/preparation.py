"""Decides which member a server will be, before it opens its data directory."""

import asyncio
import os

from paxos_rsm.config import ServerConfig
from paxos_rsm.server.bootstrap.joining import identified
from paxos_rsm.server.bootstrap.substitute import as_substitute
from paxos_rsm.slot_log.datadir.etcd_directory import refuse_etcd_directory
from paxos_rsm.slot_log.datadir.set_aside import finish_setting_aside
from paxos_rsm.slot_log.wal.files import FileSystem, names_in, storage_error


async def prepared(config: ServerConfig, files: FileSystem) -> ServerConfig:
    """Returns ``config`` with the ids of this server. Raises ConfigError, RefusedByCluster or StorageError."""
    await asyncio.to_thread(_check_directory, config, files)
    return await as_substitute(config, files) or await identified(config, files)


def _check_directory(config: ServerConfig, files: FileSystem) -> None:
    """Completes an interrupted move of old data, and refuses a data directory of etcd."""
    directory = os.path.abspath(config.directory)
    try:
        finish_setting_aside(files, directory)
        refuse_etcd_directory(files, directory)
        if not config.data_dir and not names_in(files, directory):
            # An etcd with the same flags has its data here.
            refuse_etcd_directory(files, os.path.abspath(f"{config.name}.etcd"))
    except OSError as error:
        raise storage_error(error, f"reading the data directory {directory} (--data-dir)") from error
