"""Refuses settings that would open a server's data to the network.

This is not part of ``ServerConfig.validate``, because commands that open no port, such as a restore, load the same
settings. ``deploy/install.sh`` repeats these rules, because it must decide before the new code is installed.
"""

from paxos_rsm.config.definitions import ServerConfig
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_loopback, is_secure

CLIENT_FILES = "--cert-file, --key-file and --trusted-ca-file"
SERVICE_FILES = "--cert-file and --key-file"
PEER_FILES = "--peer-cert-file, --peer-key-file and --peer-trusted-ca-file"
OR_INSECURE = "If a firewall or a private network protects the port, set --insecure (PAXOS_RSM_INSECURE=true)"


def refuse_open_ports(config: ServerConfig) -> None:
    """Raises ConfigError if other machines could reach a port without TLS, or act as peers without a certificate.

    ``insecure`` allows both. The metrics port needs no TLS, because it serves no data and changes nothing.
    """
    if config.insecure:
        return
    for flag, urls, risk, files in (
        ("--listen-client-urls", config.listen_client_urls, "read and change all data", CLIENT_FILES),
        ("--listen-http-urls", config.listen_http_urls, "read and change all data", CLIENT_FILES),
        ("--listen-service-urls", config.listen_service_urls, "call the service", SERVICE_FILES),
        ("--listen-peer-urls", config.listen_peer_urls, "take over the cluster", PEER_FILES),
    ):
        for url in urls:
            if not is_secure(url) and not is_loopback(url):
                raise ConfigError(
                    f"{flag} has {url}, where other machines could {risk} without TLS. Use https:// with {files}; "
                    f"`paxos-rsm cert` creates the files. {OR_INSECURE}"
                )
    _refuse_unknown_peers(config)


def _refuse_unknown_peers(config: ServerConfig) -> None:
    if config.peer_trusted_ca_file:
        return
    if config.peer_auto_tls and not config.peer_cert_file:  # it asks for encryption without authentication
        return
    for url in config.listen_peer_urls:
        if not is_loopback(url):
            raise ConfigError(
                f"--listen-peer-urls has {url}, where other machines could take over the cluster without a "
                f"certificate. Set --peer-trusted-ca-file. {OR_INSECURE}"
            )
