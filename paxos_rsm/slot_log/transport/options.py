"""Sizes and times of the links between servers. A server that returns should be connected again within a second."""

import ssl

from paxos_rsm.net.builtin.channel import ChannelOptions
from paxos_rsm.net.builtin.limits import Limits
from paxos_rsm.util.structs import record

RECEIVED_BYTES_MAX = 1 << 20
"""Largest frame taken from a peer. Releases before our own wire layer send frames of up to 832 KiB."""

STREAM_WINDOW_BYTES = 32 << 20
"""Bytes that a peer may send ahead. More than a snapshot has in flight, so that heartbeats need not wait."""

STREAMS_MAX = 1_024
"""Maximum incoming streams, including those of callers that have not said who they are."""

STREAMS_PER_CONNECTION_MAX = 8
"""A peer needs one; while it reconnects, two."""

QUIET_HANDSHAKES = 5
"""Handshakes in a row that a peer may break off without a warning, as when it restarts. A wrong setting fails all."""

KEEPALIVE_ROUND_TRIPS = 4
"""Round trips for the answer to a PING: one, plus three for a packet that is lost twice."""


@record
class TransportOptions:
    """How much may be queued, how large messages may be, and how long to wait."""

    frame_bytes_max: int = 64 * 1024
    """Bytes of each lane in one frame. Larger messages are sent in pieces of this size, with urgent ones in between."""
    message_bytes_max: int = 16 * 1024 * 1024
    """Largest message, encoded. Receivers assemble messages up to this size."""
    urgent_bytes_max: int = 4 * 1024 * 1024
    """Urgent messages queued for one peer, in bytes."""
    queue_bytes_max: int = 64 * 1024 * 1024
    """Bulk messages queued for one peer, in bytes."""
    background_bytes_max: int = 32 * 1024 * 1024
    """Parts of snapshots queued for one peer, in bytes. All requested parts wait here if a long link stalls."""
    connect_timeout_ms: int = 10_000
    """Time for a connection, including its TLS handshake. It allows for high latency and lost packets."""
    redial_ms: int = 750
    """Time without a connection after which another attempt begins. Earlier attempts continue."""
    tls_redial_ms: int = 1_500
    """The same for a connection with TLS, including its handshake."""
    backoff_min_ms: int = 100
    backoff_max_ms: int = 250
    handshake_timeout_ms: int = 3_000
    """Time for both Hellos, once there is a connection."""
    keepalive_ms: int = 1_500
    """Silence after which the peer gets a PING."""
    keepalive_timeout_ms: int = 2_500
    """Time for the peer to answer, plus ``KEEPALIVE_ROUND_TRIPS``. After it the connection is closed."""
    alive_interval_ms: int = 125
    """Interval of the keepalives that a busy server sends, several in an election timeout."""
    congested_ms: int = 250
    """Time beyond a round trip after which an unconfirmed frame shows congestion. Longer than between heartbeats."""
    silence_ms: int = 4_000
    """Time without a message after which the streams of a process give way to a new process of its member."""


def wire_limits(options: TransportOptions, rtt_ms: int = 0) -> Limits:
    """Returns the limits of both ends of a connection between servers."""
    return Limits(
        message_bytes_max=RECEIVED_BYTES_MAX,
        streams_max=STREAMS_PER_CONNECTION_MAX,
        stream_window_bytes=STREAM_WINDOW_BYTES,
        handshake_s=options.handshake_timeout_ms / 1000,
        ping_after_s=options.keepalive_ms / 1000,
        ping_timeout_s=(options.keepalive_timeout_ms + KEEPALIVE_ROUND_TRIPS * rtt_ms) / 1000,
    )


def channel_options(
    options: TransportOptions, tls: ssl.SSLContext | None = None, tls_host: str = ""
) -> ChannelOptions:
    limits, timeout_s = wire_limits(options), options.connect_timeout_ms / 1000
    return ChannelOptions(limits=limits, connect_timeout_s=timeout_s, tls=tls, tls_host=tls_host)
