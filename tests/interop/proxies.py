"""Runs nginx, HAProxy and Caddy in front of a port with TLS, with the manual's settings and higher limits."""

import re
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path

from paxos_rsm.testing.local.ports import PortHolder
from tests.interop.processes import running, wait_for_port
from tests.interop.programs import command

__all__ = ["PROXIES", "grpc_nginx", "plain_nginx", "proxy_to"]

MANUAL = Path(__file__).parents[2] / "docs/operate/security.md"

NGINX = """
daemon off;
master_process off;
pid {folder}/nginx.pid;
error_log {folder}/error.log;
events {{ worker_connections 4096; }}
http {{
    access_log off;
    client_body_temp_path {folder}/body;
    proxy_temp_path {folder}/proxy;
    fastcgi_temp_path {folder}/fastcgi;
    uwsgi_temp_path {folder}/uwsgi;
    scgi_temp_path {folder}/scgi;
    upstream servers {{ server 127.0.0.1:{target}; keepalive 16; }}
    server {{
        listen 127.0.0.1:{port} http2;
        # By default nginx ends a connection after 1,000 requests. Debian's grpc-go fails calls that begin then.
        keepalive_requests 100000;
        # Metadata of 60 KB.
        large_client_header_buffers 4 128k;
        grpc_buffer_size 128k;
        location / {{ {directives}; }}
        grpc_ssl_name localhost;
    }}
}}
"""

HAPROXY = """
global
    # Metadata of 60 KB.
    tune.bufsize 131072
defaults
    {settings[0]}
    timeout connect 5s
    timeout client 60s
    timeout server 60s
listen servers
    bind 127.0.0.1:{port} proto h2
    {settings[1]}
"""

CADDY = """
{{
    admin off
    auto_https off
    servers {{
        protocols h1 h2c
    }}
}}
http://127.0.0.1:{port} {{
    {settings[0]} {{
        {settings[2]} {{
            {settings[1]}
        }}
    }}
}}
"""

PROXIES = {
    "nginx": (NGINX, "-p", "{folder}", "-c"),
    "haproxy": (HAPROXY, "-db", "-f"),
    "caddy": (CADDY, "run", "--adapter", "caddyfile", "--config"),
}
"""The configuration of each proxy, and its arguments before the name of the configuration."""


def documented_settings(name, target, ca):
    """Returns the settings in the manual's row for a proxy, adapted to the port ``target`` and the file ``ca``."""
    (row,) = re.findall(rf"(?im)^\| {name}\b.*", MANUAL.read_text())
    address = {"nginx": "servers", "haproxy": f"127.0.0.1:{target}", "caddy": f"localhost:{target}"}[name]
    row = row.replace("db1:2379", address).replace("db1", "localhost").replace("ca.crt", str(ca))
    return re.findall("`(.*?)`", row)


@asynccontextmanager
async def proxy_to(name: str, target: int, ca: Path, folder: Path) -> AsyncIterator[int]:
    """Starts a proxy without TLS for the port ``target``, which has a certificate from ``ca`` for localhost.

    Returns the proxy's port. Raises Unavailable.
    """
    program = command(name)
    with PortHolder() as ports:
        (port,) = ports.take(1)
        template, *arguments = PROXIES[name]
        configuration = folder / f"{name}.conf"
        settings = documented_settings(name, target, ca)
        configuration.write_text(
            template.format(
                folder=folder, port=port, target=target, settings=settings, directives="; ".join(settings)
            )
        )
        arguments = [each.format(folder=folder) for each in arguments]
        # Caddy writes below this directory.
        environment = {"HOME": str(folder)}
        async with running(program, *arguments, str(configuration), environment=environment) as process:
            await wait_for_port(process, port)
            yield port


def plain_nginx(target: int, folder: Path) -> AbstractAsyncContextManager[int]:
    """Starts nginx with only ``proxy_pass`` to the port ``target``, and returns its port. Raises Unavailable."""
    return _nginx(NGINX.replace(" http2;", ";"), "proxy_pass http://servers", target, folder)


def grpc_nginx(target: int, folder: Path) -> AbstractAsyncContextManager[int]:
    """Like :func:`plain_nginx`, for gRPC without TLS and with requests of any size."""
    return _nginx(NGINX, "grpc_pass grpc://servers; client_max_body_size 0", target, folder)


@asynccontextmanager
async def _nginx(template: str, directives: str, target: int, folder: Path) -> AsyncIterator[int]:
    program, configuration = command("nginx"), folder / "nginx.conf"
    with PortHolder() as ports:
        (port,) = ports.take(1)
        configuration.write_text(
            template.format(folder=folder, port=port, target=target, directives=directives)
        )
        async with running(program, "-p", str(folder), "-c", str(configuration)) as process:
            await wait_for_port(process, port)
            yield port
