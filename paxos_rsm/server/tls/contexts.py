"""Creates the TLS contexts of a server from its settings.

``security_warnings.py`` judges those settings, and ``certificate_watch.py`` watches the files.
"""

import logging
import ssl
from collections.abc import Iterable, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from paxos_rsm.config import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_secure, socket_path
from paxos_rsm.net.builtin.tls_listener import PortTls
from paxos_rsm.net.tls.tls import Tls, covers, grpcio_files
from paxos_rsm.slot_log.transport.log import RepeatLog
from paxos_rsm.slot_log.transport.peer_tls import PeerTls, host_of
from paxos_rsm.util.os.home import with_home

log = logging.getLogger(__name__)

AUTO_DIRECTORY = "auto-tls"
"""In the data directory: the certificates of --auto-tls and --peer-auto-tls."""
DAYS_A_YEAR = 365
NOT_CALLERS = ". But never trust the callers' CA at this port: send callers to --listen-service-urls"


def client_tls(config: ServerConfig) -> tuple[PortTls | None, PortTls | None]:
    """Returns how clients are accepted at the client port and at HTTP ports; None without TLS. Raises ConfigError."""
    if not any(map(is_secure, client_side_urls(config))):
        return None, None
    allowed = config.client_cert_allowed_hostname

    def refusal(certificate: Mapping[str, Any]) -> str:
        if not allowed or any(covers(certificate, host) for host in allowed):
            return ""
        return "the certificate has no host of --client-cert-allowed-hostname"

    files = _client_side_files(config, "client", config.trusted_ca_file)
    advice = NOT_CALLERS if config.listen_service_urls else ""
    refused = partial(_log_refusal, RepeatLog(log), "client", advice)
    port = PortTls(files.for_server(), refusal=refusal, on_refused=refused)
    http_context = files.for_server()  # its ports do not offer HTTP/2
    http_context.set_alpn_protocols(["http/1.1"])
    return port, replace(port, context=http_context)


def service_tls(config: ServerConfig) -> PortTls | None:
    """Returns how callers are accepted at the service port. Raises ConfigError if they could use another port too."""
    if not any(map(is_secure, config.listen_service_urls)):
        return None
    files = _client_side_files(config, "service", config.service_trusted_ca_file)
    context: Any = files.for_server()
    own = context.newest()
    others = _cas_in(config.trusted_ca_file, config.peer_trusted_ca_file)
    if own.cert_store_stats()["x509"] > len(own.get_ca_certs()):
        raise ConfigError("--service-trusted-ca-file must contain only CAs, such as callers/ca.crt")
    # By name, which also finds a renewed CA, and one that an administrators' CA has issued.
    names = {each[role] for each in own.get_ca_certs() for role in ("subject", "issuer")}
    if any(each["subject"] in names for each in others):
        raise ConfigError(
            "--service-trusted-ca-file shares a CA, or a CA's name, with --trusted-ca-file or --peer-trusted-ca-file, "
            "so its callers would be administrators. Create a separate CA: `paxos-rsm cert --to callers --user NAME`"
        )
    return PortTls(context, on_refused=partial(_log_refusal, RepeatLog(log), "caller", ""))


def _cas_in(*files: str) -> list[Any]:
    contexts: list[Any] = [Tls(ca_file=expanded_path(file)).for_client() for file in files if file]
    return [each for context in contexts for each in context.newest().get_ca_certs()]


def _log_refusal(repeat_log: RepeatLog, whom: str, advice: str, host: str, why: str) -> None:
    text = f"refused a {whom}'s TLS connection from {host}: {why}{advice}"
    repeat_log.say(logging.WARNING, f"{host} {why}", text)


def peer_tls(config: ServerConfig, *, accepts: bool = True) -> PeerTls:
    """Returns the TLS settings for peers. ``accepts``: peers connect to this member, too. Raises ConfigError."""
    listens = accepts and any(map(is_secure, config.listen_peer_urls))
    own_files = _peer_files(config) if listens or config.peer_cert_file else None
    incoming = own_files.for_server() if own_files is not None and listens else None
    if is_auto(config.peer_auto_tls, config.peer_cert_file):
        return PeerTls(incoming, Tls(insecure_skip_verify=True, **_protocol_options(config)).for_client())
    outgoing = _outgoing_context(config, own_files)
    if outgoing is not None and has_grpcio_tls(config):
        grpcio_files(outgoing)  # refuses an unusable key now, not at the first connection
    return PeerTls(
        incoming,
        outgoing,
        config.peer_cert_allowed_cn,
        config.peer_cert_allowed_hostname,
        uses_grpcio=config.peer_transport == "grpcio",
    )


def _outgoing_context(config: ServerConfig, own_files: Tls | None) -> ssl.SSLContext | None:
    """Returns the context for connecting to peers. A client certificate takes precedence over ``own_files``."""
    has_only_ca = own_files is None and bool(config.peer_trusted_ca_file)
    if config.peer_client_cert_file or has_only_ca:
        client_files = _files(
            config,
            ca_file=config.peer_trusted_ca_file,
            cert_file=config.peer_client_cert_file,
            key_file=config.peer_client_key_file,
            crl_file=config.peer_crl_file,
        )
        return client_files.for_client()
    return None if own_files is None else own_files.for_client()


def has_grpcio_tls(config: ServerConfig) -> bool:
    return config.peer_transport == "grpcio" and is_secure(config.peer_url)


def client_side_urls(config: ServerConfig) -> tuple[str, ...]:
    return config.listen_client_urls + config.listen_http_urls + config.listen_metrics_urls


def _client_side_files(config: ServerConfig, port: str, ca_file: str) -> Tls:
    """Returns the files of the ``client`` or the ``service`` port. They share --cert-file and --client-crl-file."""
    crl_file = config.client_crl_file if ca_file else ""  # without a CA, the port asks for no certificate
    files = _files(
        config, ca_file=ca_file, cert_file=config.cert_file, key_file=config.key_file, crl_file=crl_file
    )
    if is_auto(config.auto_tls, config.cert_file):
        return _with_self_signed(files, config, port, config.client_urls)
    return files


def _peer_files(config: ServerConfig) -> Tls:
    files = _files(
        config,
        ca_file=config.peer_trusted_ca_file,
        cert_file=config.peer_cert_file,
        key_file=config.peer_key_file,
        crl_file=config.peer_crl_file,
    )
    if is_auto(config.peer_auto_tls, config.peer_cert_file):
        return _with_self_signed(files, config, "peer", [config.peer_url])
    return files


def _files(config: ServerConfig, *, ca_file: str, cert_file: str, key_file: str, crl_file: str) -> Tls:
    return Tls(
        ca_file=expanded_path(ca_file),
        cert_file=expanded_path(cert_file),
        key_file=expanded_path(key_file),
        crl_file=expanded_path(crl_file),
        **_protocol_options(config),
    )


def is_auto(is_wanted: bool, cert_file: str) -> bool:
    """Whether a self-signed certificate is used. A given certificate takes precedence."""
    return is_wanted and not cert_file


def _protocol_options(config: ServerConfig) -> dict[str, Any]:
    return {
        "min_version": config.tls_min_version,
        "max_version": config.tls_max_version,
        "cipher_suites": config.cipher_suites,
    }


def expanded_path(text: str) -> str:
    return str(with_home(text)) if text else ""


def _with_self_signed(files: Tls, config: ServerConfig, name: str, own_urls: Iterable[str]) -> Tls:
    """Makes a certificate in the data directory, a new one at each start. Returns ``files`` with it and its key."""
    from paxos_rsm.net.tls.certificates import make_self_signed  # needs an extra package

    directory = config.directory / AUTO_DIRECTORY / name
    for folder in (config.directory, directory.parent, directory):
        folder.mkdir(0o700, parents=True, exist_ok=True)
    hosts = {"localhost" if socket_path(url) else host_of(url) for url in own_urls}
    make_self_signed(directory, sorted(hosts), config.self_signed_cert_validity * DAYS_A_YEAR)
    return replace(files, cert_file=str(directory / "cert.pem"), key_file=str(directory / "key.pem"))
