"""A file in the data directory with the URLs at which the other members accept clients, one in each line.

The clients of a SharedServer use it while their own server is away (``client/transport/endpoints.py``).
"""

import asyncio
import logging
from contextlib import closing
from typing import TYPE_CHECKING

from paxos_rsm.net.addresses import is_loopback

if TYPE_CHECKING:  # workers import this module, too
    from paxos_rsm.paxos.membership import Configuration
    from paxos_rsm.slot_log.datadir.directory import DataDirectory
    from paxos_rsm.slot_log.replica.handle import ReplicaHandle

OTHERS_NAME = "others"
POLL_S = 1.0

log = logging.getLogger(__name__)


async def record_others(replica: "ReplicaHandle", directory: "DataDirectory") -> None:
    """Keeps the other members' client URLs in a file of the data directory, as long as the server runs.

    A loopback URL of a member on another machine is left out, because it is unreachable from here.
    """
    path = f"{directory.path}/{OTHERS_NAME}"
    recorded: Configuration | None = None
    while True:
        configuration = replica.status().configuration
        if configuration is not None and configuration is not recorded:
            recorded = configuration
            urls = [
                url
                for member in configuration.members
                if member.member_id != directory.identity.member_id
                for url in member.client_urls
                if is_loopback(member.peer_url) or not is_loopback(url)
            ]
            try:
                await asyncio.to_thread(_replace_text, directory, path, "\n".join(urls))
            except OSError as error:
                log.warning("cannot write %s: %s", path, error.strerror or error)
        await asyncio.sleep(POLL_S)


def _replace_text(directory: "DataDirectory", path: str, text: str) -> None:
    with closing(directory.files.create(f"{path}.new", 0)) as file:
        file.pwrite(text.encode(), 0)
    directory.files.rename(f"{path}.new", path)
