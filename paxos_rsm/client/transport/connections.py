"""A client's connections. Its streams, logins and unary calls share one, because a TLS handshake is expensive."""

import asyncio
import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Any

from paxos_rsm.client.transport.endpoints import Endpoint, parse_endpoints
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.builtin.metadata import Metadata
from paxos_rsm.net.failures import INVALID_TOKEN, MAY_SUCCEED_LATER, NO_USER, OLD_REVISION
from paxos_rsm.net.interface import OutgoingCall, RpcChannel
from paxos_rsm.net.services import path_of

STATUS = "Admin/Status"
"""Needs no login, which fails without a leader. That is when the status matters most."""
STATUS_LOGIN_SHARE = 0.8
"""Fraction of a status call's time limit for the login. A server without a leader delays its refusal of a login."""


class ConnectionPool:
    """Owns the connections of one client in one process. For a separate connection, create another pool.

    Invariants:

    - A connection is open exactly as long as a handle or a running login uses it.
    - The pool lists the connections that accept new users. A *retired* one has left the list, and never returns.
    - A failure retires a connection, but ends no other user's call. Their traffic may have caused the failure, so each
      user judges the server by its own requests.
    """

    def __init__(self) -> None:
        self._listed: list[_PooledConnection] = []

    @property
    def endpoints(self) -> list[Endpoint]:
        """The servers of the listed connections, beginning with those that have answered."""
        return [each.endpoint for each in self._listed]

    def open(self, endpoint: str, silence_s: float = math.inf, *, is_new: bool = False) -> "ChannelHandle":
        """Joins a connection to the server, or adds one that connects at its first call. May raise RpcError.

        grpcio pings after ``silence_s``, and waits as long for the answer. So its connections are never joined.
        """
        for each in () if is_new else self._listed:
            if each.endpoint == endpoint and isinstance(each.channel, Channel) and not each.channel.is_full:
                return ChannelHandle(self, each)
        self._listed.append(_PooledConnection(endpoint, silence_s))
        return ChannelHandle(self, self._listed[-1])

    def retire_all(self, endpoint: str) -> None:
        self._listed = [each for each in self._listed if each.endpoint != endpoint]

    def retire(self, connection: "_PooledConnection") -> None:
        if connection in self._listed:
            self._listed.remove(connection)

    def release(self, connection: "_PooledConnection", user: object) -> None:
        connection.users.discard(user)
        if not connection.users:
            self.retire(connection)
            connection.channel.abandon()

    def prefer(self, connection: "_PooledConnection") -> None:
        connection.has_answered = True
        self._listed.sort(key=lambda each: not each.has_answered)

    def has_replaced(self, connection: "_PooledConnection") -> bool:
        return connection not in self._listed and any(each.has_answered for each in self._listed)


class _PooledConnection:
    def __init__(self, endpoint: str, silence_s: float) -> None:
        self.endpoint = endpoint = (
            endpoint if isinstance(endpoint, Endpoint) else parse_endpoints(endpoint)[0]
        )
        self.users: set[object] = set()
        self.has_answered = False
        self.is_checked = False
        self.channel: RpcChannel
        endpoint.is_starting()
        options = ChannelOptions(tls=endpoint.tls, address=endpoint.failures)
        if endpoint.factory is None:
            self.channel = Channel(endpoint.address, options)
            self.channel.dialled = endpoint.dialled
        else:
            from paxos_rsm.net.grpcio_channel import GrpcioChannel

            limits = replace(options.limits, ping_after_s=silence_s, ping_timeout_s=silence_s)
            self.channel = GrpcioChannel(endpoint.address, endpoint.factory, limits)


class ChannelHandle:
    """One caller's use of a connection. If the client has a user, it logs in first, and its streams have the token."""

    def __init__(self, pool: ConnectionPool, connection: _PooledConnection) -> None:
        channel = connection.channel
        self.target, self.connect, self.unary = channel.target, channel.connect, channel.unary
        self.endpoint, self.credentials = connection.endpoint, connection.endpoint.credentials
        self.was_token_refused = False
        self._pool, self._connection = pool, connection
        self._sent_token = ""
        self._opening: asyncio.Timeout | None = None
        self._call: OutgoingCall | None = None
        connection.users.add(self)

    def copy(self) -> "ChannelHandle":
        """Returns another handle, which keeps the connection open."""
        return ChannelHandle(self._pool, self._connection)

    def answered(self) -> None:
        """Records that the server has answered, so that other callers prefer this connection."""
        self._pool.prefer(self._connection)

    @property
    def is_checked(self) -> bool:
        """Whether a ping on this connection has shown that the server is of the client's cluster."""
        return self._connection.is_checked

    def checked(self) -> None:
        self._connection.is_checked = True

    def failed(self) -> None:
        """Retires the connection. On grpcio, those of the other streams to this server count as the same one."""
        if self.endpoint.factory is None:
            self._pool.retire(self._connection)
        else:
            self._pool.retire_all(self.endpoint)

    @property
    def is_superseded(self) -> bool:
        """Whether another caller has left this connection for one that works."""
        return self._pool.has_replaced(self._connection)

    def awaits_healthy_login(self, now: float) -> bool:
        return bool(self._opening and self.credentials and now < self.credentials.healthy_until)

    def discard_token(self) -> None:
        """Discards the token of the latest stream, which the server has refused."""
        if self.credentials is not None:
            self.was_token_refused = True
            self.credentials.forget_token(self._sent_token)

    def abandon(self) -> None:
        """Cancels the latest stream, or the wait for its connection and login, and leaves the connection."""
        if self._call is not None:
            self._call.cancel()
        if self._opening is not None and not self._opening.expired():
            self._opening.reschedule(0)
        self._pool.release(self._connection, self)

    async def close(self) -> None:
        self.abandon()
        if not self._connection.users:
            await self._connection.channel.close()

    async def stream(
        self, method: str, *, metadata: Metadata = (), logs_in: bool = True, **options: Any
    ) -> OutgoingCall:
        self.was_token_refused, call = False, None
        try:
            with suppress(TimeoutError):  # from `abandon`
                async with asyncio.timeout(None) as self._opening:
                    token = await self._token(method, options.get("timeout_s")) if logs_in else ""
                    if token:
                        metadata = (*metadata, ("token", token))
                    self._sent_token = token
                    call = self._call = await self._connection.channel.stream(
                        method, metadata=metadata, **options
                    )
        finally:
            self._opening = None
        if call is None or self not in self._connection.users:
            self.abandon()
            raise RpcError(StatusCode.CANCELLED, "this channel is closed", never_processed=True)
        return call

    async def _token(self, method: str, timeout_s: float | None) -> str:
        """Logs in if necessary. A status call proceeds without a token if the login is slow or unavailable."""
        if self.credentials is None:
            return ""
        is_status = method == path_of(STATUS)
        try:
            async with asyncio.timeout(timeout_s * STATUS_LOGIN_SHARE if is_status and timeout_s else None):
                return await self.credentials.token(self._connection.channel, self._login_started)
        except TimeoutError:
            return ""
        except RpcError as error:
            if is_status and error.code in MAY_SUCCEED_LATER:
                return ""
            raise

    def _login_started(self, login: "asyncio.Task[None]") -> None:
        self._connection.users.add(login)
        login.add_done_callback(lambda _: self._pool.release(self._connection, login))


def open_channel(endpoint: str) -> ChannelHandle:
    """Returns a channel with a separate connection. May raise RpcError."""
    return ConnectionPool().open(endpoint)


@asynccontextmanager
async def channel_to(
    endpoint: str, pool: ConnectionPool | None = None, *, is_new: bool = False
) -> AsyncIterator[ChannelHandle]:
    """Uses a connection of ``pool`` during the block, or else a separate one."""
    channel = (pool or ConnectionPool()).open(endpoint, is_new=is_new)
    try:
        yield channel
    except RpcError as error:
        may_repeat(channel, error.details)  # the next attempt logs in if the token has expired
        raise
    finally:
        await channel.close()


def may_repeat(channel: RpcChannel | None, refusal: str) -> bool:
    """Whether a call that access control has refused may succeed if it is sent again. The next call logs in first.

    The errors are those of etcd's client: ``shouldRefreshToken`` in client/v3/retry_interceptor.go.
    """
    if not isinstance(channel, ChannelHandle) or channel.credentials is None:
        return refusal == OLD_REVISION  # a certificate needs no login
    if refusal not in (INVALID_TOKEN, NO_USER, OLD_REVISION):
        return False
    channel.discard_token()
    return True
