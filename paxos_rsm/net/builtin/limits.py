"""The limits of a connection, each with its reason.

The bytes that clients make a server hold are limited for all connections together, in ``memory_budget.py``.
"""

from paxos_rsm.util.structs import record

KIB = 1024
MIB = 1024 * KIB
SMALL_BYTES = 64 * KIB
"""Maximum size of a request or response that needs no memory reservation (memory_budget.py)."""


@record
class Limits:
    message_bytes_max: int = 16 * MIB
    """Maximum size of a message, compressed and decompressed. A larger one is refused once its length is known."""
    header_list_bytes_max: int = 128 * KIB
    """Maximum size of a call's headers, as RFC 9113 counts them. Tokens of users may have some ten kilobytes."""
    header_block_bytes_max: int = 128 * KIB
    """The same for the encoded headers, in HEADERS and all CONTINUATION frames."""
    open_headers_bytes_max: int = 128 * MIB
    """Maximum size of the headers of all open calls of a connection. Allows 10,000 watches with tokens of 10 KB."""
    streams_max: int = 16_384
    """Maximum number of open calls of a connection. A client may have 10,000 watches, each a call."""
    stream_window_bytes: int = 8 * MIB
    """Bytes that a peer may send on a stream ahead of its reader. Allows 1 Gbit/s with a round trip of 50 ms."""
    first_window_bytes: int = 8 * MIB
    """The same before the reader has received anything, if that is less. ``SMALL_BYTES`` with a memory budget."""
    unread_bytes_max: int = 64 * MIB
    """Maximum size of received and unread data of a connection without a memory budget, beside one larger message."""
    not_sent_bytes: int = 128 * KIB
    """Bytes that the kernel may buffer ahead of the network. More would delay urgent data."""
    strikes_max: int = 100_000
    """Maximum number of frames within ``strikes_s`` that cost the peer nothing, such as pings, settings and empty
    frames. A reset counts as five, so a client can cancel all its calls at once.
    """
    strikes_s: float = 10.0
    descriptor_max: int = 2**31
    """Highest file descriptor of an accepted connection. Higher ones are reserved for files."""
    handshake_s: float = 30.0
    """Seconds until the first bytes of a connection must arrive. A busy client may open thousands of connections."""
    ping_after_s: float = 10.0
    """Seconds without received bytes before a PING is sent; 0: never. Clients send them only during calls."""
    ping_timeout_s: float = 5.0
    """Seconds that the peer has to answer a PING."""
    pause_s: float = 0.0
    """Seconds for which a peer without calls may stay silent, even after a PING."""
