"""Breaks the reference cycle of asyncio's socket transport, which stores bound methods of itself.

A server rarely collects cycles, so each closed connection would leave its transport and socket in memory. That is
1.4 kB per connection without TLS on Python 3.11. asyncio has no public way to release them.
"""

import asyncio


def socket_transport(transport: asyncio.BaseTransport) -> object:
    """Returns the transport below TLS, or else ``transport`` itself. The connection must still be open."""
    return getattr(getattr(transport, "_ssl_protocol", None), "_transport", transport)


def break_cycles(lost: object) -> None:
    """Lets a :func:`socket_transport` be freed after its connection is lost. Ignores other loops' transports."""
    if hasattr(lost, "_read_ready_cb"):
        vars(lost).update(_read_ready_cb=None, _write_ready=None)
