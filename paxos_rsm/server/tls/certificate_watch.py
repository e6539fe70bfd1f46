"""Watches the files of certificates and revocation lists, and logs when they expire or become unusable."""

import asyncio
import logging
import math
import ssl
import time
from collections.abc import Callable, Mapping
from datetime import datetime
from pathlib import Path
from typing import Any

from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_secure, socket_path
from paxos_rsm.net.tls.tls import Tls, covers, grpcio_files, names_of, own_certificate, revocation_lists
from paxos_rsm.server.tls.contexts import expanded_path, has_grpcio_tls
from paxos_rsm.slot_log.transport.peer_tls import host_of

log = logging.getLogger(__name__)

DAY_S = 86_400
WARN_DAYS = (30, 7, 0)
"""Days before a certificate expires at which the log warns."""
POLL_S = 60.0
"""Seconds between checks of the files. Until the next one, a replaced certificate is still reported."""


async def watch_certificates(
    config: ServerConfig, ends: dict[str, float], now: Callable[[], float] = time.time
) -> None:
    """Warns 30, 7 and 0 days before a certificate expires. At the start, logs its expiry and which hosts it lacks.

    ``ends`` gets the expiry time of each certificate, by its file.
    """
    watched = _certificates_to_watch(config)
    is_start = True
    while watched:
        for each in watched:
            certificate = await each.read(config)
            if certificate is None:
                continue
            ends[each.file] = ssl.cert_time_to_seconds(certificate["notAfter"])
            days_left = (ends[each.file] - now()) / DAY_S
            each.log_expiry(certificate, days_left, is_start=is_start)
            if is_start:
                each.log_missing_hosts(certificate)
        is_start = False
        await asyncio.sleep(POLL_S)


class _WatchedCertificate:
    """A certificate file that may be replaced at any time. Remembers what was logged, so that nothing repeats."""

    def __init__(self, file: str, key_file: str) -> None:
        self.file = file
        self.hosts: set[str] = set()
        """The hosts at which others connect to this server."""
        self._key_file = key_file
        self._is_unusable = False
        """Whether the last attempt to read the file failed."""
        self._threshold_days = math.inf
        """The lowest of ``WARN_DAYS`` that the certificate had reached at the last check. Infinite if none."""

    async def read(self, config: ServerConfig) -> Mapping[str, Any] | None:
        """Returns the certificate, or None if it is unusable. Logs only the first of consecutive errors."""
        tls = Tls(cert_file=expanded_path(self.file), key_file=expanded_path(self._key_file))
        is_client = self.file not in (config.cert_file, config.peer_cert_file)
        is_for_peers = self.file in (config.peer_cert_file, config.peer_client_cert_file)
        try:
            certificate = await asyncio.to_thread(own_certificate, tls, is_client)  # takes 10 ms
            if is_for_peers and has_grpcio_tls(config):
                grpcio_files(await asyncio.to_thread(tls.for_server))
        except ConfigError as error:
            if not self._is_unusable:
                log.error("%s", error)
            self._is_unusable = True
            self._threshold_days = -math.inf  # the first check after an error does not warn
            return None
        self._is_unusable = False
        return certificate

    def log_expiry(self, certificate: Mapping[str, Any], days_left: float, *, is_start: bool) -> None:
        """Warns if the certificate has reached another of ``WARN_DAYS`` since the last check."""
        threshold_days = min((days for days in WARN_DAYS if days_left <= days), default=math.inf)
        if threshold_days < self._threshold_days:
            log.warning(
                "the certificate %s expires in %d days, on %s: replace the file. A restart is not needed",
                self.file,
                days_left,
                certificate["notAfter"],
            )
        elif is_start:
            log.info("the certificate %s is valid until %s", self.file, certificate["notAfter"])
        self._threshold_days = threshold_days

    def log_missing_hosts(self, certificate: Mapping[str, Any]) -> None:
        missing = sorted(host for host in self.hosts if not covers(certificate, host))
        if missing:
            log.warning(
                "the certificate %s is for %s, and not for %s, where others connect to this server: they will "
                "refuse it",
                self.file,
                ", ".join(names_of(certificate)) or "no host",
                ", ".join(missing),
            )


def _certificates_to_watch(config: ServerConfig) -> list[_WatchedCertificate]:
    """Returns each certificate file once, even if several settings name it."""
    by_file: dict[str, _WatchedCertificate] = {}
    for file, key_file, urls in (
        (config.cert_file, config.key_file, config.client_urls),
        (config.peer_cert_file, config.peer_key_file, (config.peer_url,)),
        (config.peer_client_cert_file, config.peer_client_key_file, (config.peer_url,)),
    ):
        if file:
            watched = by_file.setdefault(file, _WatchedCertificate(file, key_file))
            watched.hosts.update(host_of(url) for url in urls if is_secure(url) or not socket_path(url))
    return list(by_file.values())


async def watch_revocation_lists(config: ServerConfig, ends: dict[str, float]) -> None:
    """Logs each problem of the lists of revoked certificates once. ``ends`` gets the expiry time of each file."""
    sides = (
        (config.client_crl_file, (config.trusted_ca_file, config.service_trusted_ca_file)),
        (config.peer_crl_file, (config.peer_trusted_ca_file,)),
    )
    watched = {(file, tuple(filter(None, ca_files))) for file, ca_files in sides if file}
    logged: set[str] = set()
    while watched:
        problems: set[str] = set()
        for file, ca_files in watched:
            try:
                end, unknown = await asyncio.to_thread(_examine_lists, file, ca_files)
            except ImportError:  # OpenSSL judges the lists, and refused connections are logged
                return
            except (ConfigError, OSError, ValueError):  # the next handshake logs it, and uses the old files
                continue
            if end is None:
                ends.pop(file, None)
            else:
                ends[file] = end.timestamp()
                if ends[file] < time.time():
                    problems.add(
                        f"the revocation list {file} expired on {end:%Y-%m-%d}. It still counts: replace it"
                    )
            problems.update(
                f"no CA in {' or '.join(ca_files)} has signed the revocation list of {issuer} in {file}. The list "
                "revokes nothing, unless it is that of an intermediate CA"
                for issuer in unknown
            )
        for warning in sorted(problems - logged):
            log.warning("%s", warning)
        logged = problems
        await asyncio.sleep(POLL_S)


def _examine_lists(file: str, ca_files: tuple[str, ...]) -> tuple[datetime | None, list[str]]:
    """Returns when the lists in a file expire, and their issuers that are not trusted."""
    lists = revocation_lists(expanded_path(file))
    authorities = b"\n".join(Path(expanded_path(each)).read_bytes() for each in ca_files)
    return lists.end(), lists.unknown_issuers(authorities)
