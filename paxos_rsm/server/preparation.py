"""Decides which member a server will be, before it opens its data directory."""

import asyncio

from paxos_rsm.config import ServerConfig
from paxos_rsm.server.joining import identified
from paxos_rsm.server.substitute import as_substitute
from paxos_rsm.storage.files import FileSystem
from paxos_rsm.storage.set_aside import finish_setting_aside


async def prepared(config: ServerConfig, files: FileSystem) -> ServerConfig:
    """Returns ``config`` with the ids of this server. Raises ConfigError, RefusedByCluster or StorageError."""
    await asyncio.to_thread(finish_setting_aside, files, str(config.directory.absolute()))
    return await as_substitute(config, files) or await identified(config, files)
