"""Runs nginx, HAProxy and Caddy in front of a port with TLS, with limits that are high enough for the cases."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from paxos_rsm.lab.local.ports import PortHolder
from tests.interop.processes import running, wait_for_port
from tests.interop.programs import command

__all__ = ["PROXIES", "proxy_to"]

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
        # Messages of 16 MB and metadata of 60 KB.
        client_max_body_size 0;
        large_client_header_buffers 4 128k;
        grpc_buffer_size 128k;
        location / {{ grpc_pass grpcs://servers; }}
        grpc_ssl_trusted_certificate {ca};
        grpc_ssl_verify on;
        grpc_ssl_name localhost;
    }}
}}
"""

HAPROXY = """
global
    # Metadata of 60 KB.
    tune.bufsize 131072
defaults
    mode http
    timeout connect 5s
    timeout client 60s
    timeout server 60s
listen servers
    bind 127.0.0.1:{port} proto h2
    server ours 127.0.0.1:{target} ssl ca-file {ca} verifyhost localhost alpn h2,http/1.1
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
    reverse_proxy https://localhost:{target} {{
        transport http {{
            tls_trusted_ca_certs {ca}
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
        configuration.write_text(template.format(folder=folder, port=port, target=target, ca=ca))
        arguments = [each.format(folder=folder) for each in arguments]
        # Caddy writes below this directory.
        environment = {"HOME": str(folder)}
        async with running(program, *arguments, str(configuration), environment=environment) as process:
            await wait_for_port(process, port)
            yield port
