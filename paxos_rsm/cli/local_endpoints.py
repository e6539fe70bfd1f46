"""Lets the commands for repairs reach the cluster from a server's own machine, where a shell has no settings."""

import os
import socket
from contextlib import suppress
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource

from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.cli.value_types import parse_endpoints
from paxos_rsm.net.addresses import DEFAULT_ENDPOINT, DEFAULT_PORT, is_secure, socket_path
from paxos_rsm.util.os import system

if TYPE_CHECKING:
    from paxos_rsm.config.definitions import ServerConfig


def has_endpoints() -> bool:
    """Whether the user has given ``--endpoints`` or its variable."""
    ctx = click.get_current_context()
    sources = {each.get_parameter_source("endpoints") for each in (ctx, ctx.find_root())}
    return not sources <= {None, ParameterSource.DEFAULT}


def default_to_local_service(settings: GlobalOptions) -> None:
    """Uses the cluster and the certificate of this machine's service, if the command would reach no server otherwise.

    Only for commands that can do no harm to a cluster that was not meant. Raises ConfigError.
    """
    if has_endpoints() or settings.endpoints != (DEFAULT_ENDPOINT,) or settings.tls_options():
        return
    if not os.access(system.SERVICE_SETTINGS, os.R_OK):
        return
    from paxos_rsm.config import load_config  # other machines do not need it
    from paxos_rsm.config.sources import CONFIG_FILE_VARIABLE

    service = load_config({}, {CONFIG_FILE_VARIABLE: system.SERVICE_SETTINGS})
    own = service.client_urls[0]
    if parse_endpoints(own) != (f"https://{DEFAULT_ENDPOINT}",) and _is_listening(settings.dial_timeout_s):
        return
    click.echo(f"using the cluster of the service in {system.SERVICE_SETTINGS}", err=True)
    settings.endpoints = parse_endpoints(",".join([own, *_other_urls(service)]))
    if is_secure(own):
        settings.ca_file = service.trusted_ca_file or service.peer_trusted_ca_file
        if service.trusted_ca_file:
            settings.cert_file, settings.key_file = service.cert_file, service.key_file
    settings.prepare_endpoints()


def _is_listening(timeout_s: float) -> bool:
    with suppress(OSError), socket.create_connection(("127.0.0.1", DEFAULT_PORT), timeout_s):
        return True
    return False


def _other_urls(service: "ServerConfig") -> list[str]:
    """Returns the client URLs that the server has recorded. Otherwise guesses that all members use the same port."""
    from urllib.parse import urlsplit

    from paxos_rsm.server.bootstrap.other_members import OTHERS_NAME

    with suppress(OSError, UnicodeDecodeError):
        return (service.directory / OTHERS_NAME).read_text(encoding="utf-8").split()
    if socket_path(service.client_urls[0]):
        return []
    own = urlsplit(service.client_urls[0])
    peer_urls = [url for name, url in service.members.items() if name != service.name]
    hosts = [urlsplit(url).netloc.rpartition(":")[0] for url in peer_urls]
    return [f"{own.scheme}://{host}:{own.port or DEFAULT_PORT}" for host in hosts]
