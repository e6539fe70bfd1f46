"""The greetings and certificates of two members that use TLS."""

from dataclasses import replace

from paxos_rsm.slot_log.transport.peer_tls import PeerTls
from tests.unit.slot_log.transport.helpers import free_ports, hello_of

N1, N2 = "127.0.0.1", "localhost"
"""The hosts of two members."""


def at(hello, url):
    """Returns the Hello with another peer URL."""
    return replace(hello, member=replace(hello.member, peer_url=url))


def hellos():
    """Two members with https:// and hosts of their own."""
    first, second = free_ports(2)
    return at(hello_of(1), f"https://{N1}:{first}"), at(hello_of(2), f"https://{N2}:{second}")


def proof(authority, *hosts, name="", days=2, **rules):
    """Returns the TLS settings of a member whose certificate is for these hosts."""
    files = authority.server(name or "-".join(hosts), hosts=hosts, days=days, ca_file=authority.file)
    return PeerTls(files.for_server(), files.for_client(), **rules)
