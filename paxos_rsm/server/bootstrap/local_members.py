"""Tells a server for development, without a wait, whether a member of its cluster runs on this machine.

Only such a member can dial a loopback address. Each one binds a name in Linux's abstract socket namespace, which has
the scope of the loopback interface, needs no file, and is freed when the process ends. These sockets never listen.
A bound name is only a hint: the founder then listens for that member (founding.py).
"""

import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress

from paxos_rsm.config import ServerConfig
from paxos_rsm.net.addresses import is_loopback
from paxos_rsm.util.os.forks import close_in_children

NAMES_MAX = 16
"""Names for each cluster. Every member takes a free one, so that the hint lasts until the last of them has stopped."""
_HAS_NAMES = sys.platform == "linux"


@contextmanager
def announced(config: ServerConfig) -> Iterator[None]:
    """Holds a name for this member's cluster, and for each of its ancestors, if it may have a peer on loopback."""
    is_alone = len(config.members) == 1 and config.joined_ids is None
    with ExitStack() as stack:
        if _HAS_NAMES and not is_alone and any(map(is_loopback, config.members.values())):
            for cluster_id in (config.cluster_id, *config.ancestors):
                with suppress(OSError):  # a sandbox may forbid these sockets
                    _bind_free_name(stack.enter_context(socket.socket(socket.AF_UNIX)), cluster_id)
        yield


def may_run_here(cluster_id: int) -> bool:
    """Returns False only if no member on this machine has announced the cluster."""
    if not _HAS_NAMES:
        return True
    try:
        for name in _names(cluster_id):
            with socket.socket(socket.AF_UNIX) as probe:
                probe.bind(name)
    except OSError:
        return True
    return False


def _bind_free_name(holder: socket.socket, cluster_id: int) -> None:
    close_in_children(holder)
    for name in _names(cluster_id):
        with suppress(OSError):
            holder.bind(name)
            return


def _names(cluster_id: int) -> list[str]:
    return [f"\0paxos-rsm/{cluster_id:x}/{number}" for number in range(NAMES_MAX)]
