"""Creates the gRPC server for clients, with its addresses and limits.

Some file descriptors are reserved for files and peers, because a server that cannot open the next segment of its log
has to stop. New connections of clients are refused before the limit is reached, and the log warns earlier.
"""

import asyncio
import errno
import logging
from collections.abc import Iterable
from dataclasses import replace

from paxos_rsm.calls.methods import Methods, status_of_error
from paxos_rsm.config import ServerConfig, ports_of
from paxos_rsm.config.checks import own_address
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import socket_path
from paxos_rsm.net.builtin.bind import bind
from paxos_rsm.net.builtin.limits import SMALL_BYTES, Limits
from paxos_rsm.net.builtin.memory_budget import MemoryBudget
from paxos_rsm.net.builtin.rpc_server import RpcServer
from paxos_rsm.net.builtin.server_call import ServerCalls
from paxos_rsm.net.builtin.socket_end import Fallback
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.util.os import resources

log = logging.getLogger(__name__)

MIB = 1024 * 1024

RPCS_MAX = 65_536
"""Maximum number of calls in progress. Further ones get RESOURCE_EXHAUSTED."""

PAUSE_S = 7200.0
"""Seconds for which a frozen or busy client without calls keeps its connection, as at etcd and grpcio."""

RESERVED_DESCRIPTORS = 150
"""Number of reserved file descriptors, as in etcd."""
POLL_S = 5.0
"""Seconds between counts of the open descriptors."""
WARN_SHARE = 0.8
"""Used share of the unreserved descriptors at which the warning begins."""
RECOVERED_SHARE = 0.7
"""Used share below which the warning ends."""
FEW_DESCRIPTORS = (
    "file descriptors run out: at the limit, new connections of clients are refused. Raise the limit (ulimit -n, "
    "LimitNOFILE in systemd), or find the clients that keep so many connections open"
)


def client_server(
    config: ServerConfig,
    methods: Methods,
    fallback: Fallback | None = None,
    tls: PortTls | None = None,
    budget: MemoryBudget | None = None,
    kind: str = "client",
) -> RpcServer:
    """Returns a server that is bound to the client or service URLs. ``fallback`` serves what is not HTTP/2."""
    has_default_timeout = config.keepalive_timeout_ms == ServerConfig.keepalive_timeout_ms
    # Requests slightly above the limit are accepted, so that the service can refuse them with etcd's message.
    limits = Limits(
        message_bytes_max=max(8 * MIB, 4 * config.tuning.request_bytes_max),
        first_window_bytes=SMALL_BYTES,
        descriptor_max=highest_for_clients(),
        streams_max=min(config.max_concurrent_streams or RPCS_MAX, RPCS_MAX),
        ping_after_s=config.keepalive_interval_ms / 1000 if config.keepalive_timeout_ms else 0,
        ping_timeout_s=config.keepalive_timeout_ms / 1000,
        pause_s=PAUSE_S if has_default_timeout and not config.sets_keepalive_timeout else 0,
    )
    server = RpcServer(ServerCalls(methods, RPCS_MAX, budget, status_of_error), limits, fallback)
    for port in ports_of(getattr(config, f"listen_{kind}_urls")):
        try:
            port_tls = replace(tls, is_mixed=port.is_mixed) if port.is_secure and tls is not None else None
            server.add_port(port.address, port_tls)
        except OSError as error:
            raise cannot_listen(error, port.url, f"--listen-{kind}-urls", "clients") from None
    return server


def require_all_free(config: ServerConfig) -> None:
    """Raises ConfigError if the server cannot listen on one of its addresses."""
    require_free(config.listen_client_urls, "--listen-client-urls", "clients")
    require_free(config.listen_service_urls, "--listen-service-urls", "clients")
    require_free(config.listen_peer_urls, "--listen-peer-urls", "peers")
    require_free(config.listen_http_urls, "--listen-http-urls", "HTTP")
    require_free(config.listen_metrics_urls, "--listen-metrics-urls", "HTTP")


def require_free(urls: Iterable[str], flag: str, whom: str) -> None:
    """Raises ConfigError with a reason and instructions if one of the addresses cannot be used."""
    for url in urls:
        try:
            for each in bind(own_address(url)):
                each.close()
        except OSError as error:
            raise cannot_listen(error, url, flag, whom) from None


def cannot_listen(error: OSError, url: str, flag: str, whom: str) -> ConfigError:
    """Returns the error for a failed bind, with its cause and remedy. ``whom`` says who would connect."""
    port = own_address(url).rpartition(":")[2]
    of_port = {
        errno.EADDRINUSE: f"port {port} is in use by another process (`ss -ltnp 'sport = :{port}'` shows which); stop "
        "that process, or",
        errno.EACCES: f"this user may not use port {port};",
        errno.EADDRNOTAVAIL: "this machine does not have that address;",
    }
    of_socket = {
        errno.EADDRINUSE: "another process listens on this socket; stop that process, or",
        errno.EACCES: "this user may not write to the socket or its directory; allow that, or",
        errno.ENOENT: "its directory does not exist; create it, or",
    }
    causes = of_socket if socket_path(url) else of_port
    why = causes.get(error.errno or 0, f"{error.strerror or error};")
    return ConfigError(f"cannot listen for {whom} on {url}: {why} change {flag}")


def highest_for_clients() -> int:
    """Returns the highest file descriptor that a client's connection may use."""
    limit = resources.descriptor_limit()
    return max(limit - RESERVED_DESCRIPTORS, limit // 2)


async def watch_descriptors() -> None:
    """Logs when file descriptors begin to run out, and when there are enough again."""
    is_warning = False
    while True:
        used = resources.open_descriptors()
        limit = highest_for_clients()
        if not is_warning and used >= limit * WARN_SHARE:
            is_warning = True
            log.warning(FEW_DESCRIPTORS, extra={"used": used, "limit": resources.descriptor_limit()})
        elif is_warning and used < limit * RECOVERED_SHARE:
            is_warning = False
            log.info("there are enough file descriptors again", extra={"used": used})
        await asyncio.sleep(POLL_S)
