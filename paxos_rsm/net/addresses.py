"""Addresses of servers as people write them.

A parsed address is ``host:port``, or ``unix://path`` for a Unix socket. It does not say whether TLS is used.
"""

import re
import socket

ADDRESS = re.compile(
    r"(?i:https?://)?"
    r"(\w(?:[\w.-]*[\w.])?|\[[0-9A-Fa-f:.]+(?:%[A-Za-z0-9_.-]+)?\])"  # host
    r"(?::([0-9]{0,5}))?/?"  # port
)
SOCKET = re.compile(r"(?i:unix(?P<secure>s)?):(?![0-9]*/?\Z)(?://)?(?P<path>.*)", re.DOTALL)
"""The spellings of etcdctl: ``unix:///absolute``, ``unix://relative``, ``unix:path``. ``unix:2379`` is a host."""
PORT_MAX = 65_535
DEFAULT_PORT = 2379
DEFAULT_ENDPOINT = f"127.0.0.1:{DEFAULT_PORT}"


def parse_address(text: str, default_port: int = 0) -> str:
    """Returns the address of a host or of a Unix socket. Raises ValueError with a message for the user."""
    path = socket_path(text)
    if path is None:
        return parse_host_address(text, default_port)
    if not path or not path.isprintable():
        raise ValueError(
            f"{text!r} is not the path of a socket: write it like unix:///run/paxos/clients.sock"
        )
    return f"unix://{path}"


def parse_endpoint(text: str) -> str:
    """Parses an endpoint of the client or of the command line. Keeps a scheme that asks for TLS or rules it out.

    The port is 2379 by default. Raises ValueError with a message for the user.
    """
    address = parse_address(text, DEFAULT_PORT)
    if is_secure(text):
        return secure_url(address)
    return f"http://{address}" if text.lower().startswith("http://") else address


def parse_host_address(text: str, default_port: int = 0) -> str:
    """Returns ``host:port`` for ``host:port``, ``http://host:port`` or ``https://host:port``.

    IPv6 addresses stand in brackets. Raises ValueError with a message for the user.
    """
    wanted = "write it like 127.0.0.1:2379 or http://127.0.0.1:2379"
    if "@" in text:  # the message must not repeat a password
        raise ValueError(f"a text with a login is not an address of a server: {wanted}")
    match = ADDRESS.fullmatch(text)  # group 1 is the host, and group 2 the port
    if match is None or int(match[2] or 0) > PORT_MAX or not _is_host(match[1]):
        raise ValueError(f"{text!r} is not an address of a server: {wanted}")
    port = default_port if match[2] is None else int(match[2] or 0)
    if not port:
        raise ValueError(f"{text!r} has no port: {wanted}")
    host, percent, zone = match[1].partition("%")
    return f"{host.lower()}{percent}{zone}:{port}"


def socket_path(url: str) -> str | None:
    """Returns the file of a Unix socket, or None for the address of a host. As in etcd, ``unix://a:1`` is a file."""
    match = SOCKET.fullmatch(url)
    return None if match is None else match["path"].rstrip("/")


def host_and_port(address: str) -> tuple[str, int]:
    """Splits a parsed address. The host has no brackets, and is the name that the server's certificate must have.

    For a Unix socket, the port is 0, and the host is the file name up to the first colon, as in etcdctl.
    """
    if (path := socket_path(address)) is not None:
        return path.rpartition("/")[2].partition(":")[0] or "localhost", 0
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def secure_url(address: str) -> str:
    """Returns the URL that asks for TLS at a parsed address."""
    path = socket_path(address)
    return f"https://{address}" if path is None else f"unixs://{path}"


def is_secure(url: str) -> bool:
    """Whether a URL asks for TLS."""
    match = SOCKET.fullmatch(url)
    return url[:8].lower() == "https://" if match is None else bool(match["secure"])


def is_loopback(url: str) -> bool:
    """Whether only programs on the same machine can connect to a URL."""
    from ipaddress import ip_address  # clients do not need these
    from urllib.parse import urlsplit

    if socket_path(url) is not None:
        return True
    host = urlsplit(url).hostname or ""
    try:
        return ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return host == "localhost"


def _is_host(host: str) -> bool:
    """Whether ``host`` is a valid host. A bare port such as ``2379`` is not, though the system reads it as 0.0.9.75."""
    try:
        if host[0] == "[":
            return bool(socket.inet_pton(socket.AF_INET6, host[1:-1].partition("%")[0]))
        if host.isdecimal():
            return int(host) > PORT_MAX  # names of containers may have only digits
        return not host.replace(".", "").isdecimal() or bool(socket.inet_aton(host))
    except OSError:
        return False
