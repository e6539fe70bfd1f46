"""How a new server joins a running cluster: it asks for the members and finds its own entry among them.

It calls ``Describe`` on the peer port of the other servers, because a peer stream needs an identity. A server may not
know yet that the new one was added, so the new server asks for some seconds before it reports that it is not a member.
"""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Iterable, Sequence

from paxos_rsm.config.checks import url_address
from paxos_rsm.errors import ConfigError, RefusedByCluster
from paxos_rsm.net.builtin.channel import Channel
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.interface import RpcChannel
from paxos_rsm.net.services import path_of
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.types import NodeId
from paxos_rsm.slot_log.codec.entries import configuration_from_pb, configuration_to_pb
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX, MalformedMessage, parse
from paxos_rsm.slot_log.transport.handshake import how_to_add, shown
from paxos_rsm.slot_log.transport.options import TransportOptions, channel_options
from paxos_rsm.util.structs import record
from paxos_rsm.util.tasks import start_task
from paxos_rsm.v1 import paxos_pb2 as pb

DESCRIBE_METHOD = path_of("Paxos/Describe")

TIMEOUT_S = 30.0
"""Seconds within which a server must answer."""
LAG_S = 5.0
"""Seconds within which the servers that answer must learn of the new member."""
PAUSE_S = 0.25
CALL_S = 3.0
"""Seconds for a connection and the answer. A joining server adds this time again with each attempt."""
STRAGGLERS_S = 0.1
"""Seconds for which :func:`newest_description` waits for further answers after the first one."""

MEMBERS_SHOWN_MAX = 20

NO_PEER_PORT = "servers cannot join there: it is the address for clients"
HOW_TO_FOUND = (
    "If the cluster has never run, start each initial member on an empty data directory, with "
    "--initial-cluster-state new or with the empty file new-cluster in that directory"
)
REMOVED = (
    "this server was removed from the cluster, which no longer accepts its data directory. Disable its service, or "
    "add it as a new member and start it with an empty data directory"
)


class RemovedPermanently(RefusedByCluster):
    """The member of this data directory was removed and has no substitute, so a restart cannot help."""


@record
class Description:
    """A server's description of its cluster."""

    cluster_id: int
    configuration: Configuration | None
    """None if the cluster is still forming."""
    ancestors: tuple[int, ...] = ()
    """Ids of the clusters that it was restored or forced from."""


def caller_of(request: bytes) -> NodeId:
    """Returns the incarnation in a request of Describe. That is 0 if it has none, or is invalid."""
    try:
        return parse(pb.DescribeRequest, request).incarnation
    except MalformedMessage:
        return 0


def encode_description(description: Description) -> bytes:
    message = pb.DescribeResponse(cluster_id=description.cluster_id, ancestors=description.ancestors)
    if description.configuration is not None:
        message.configuration.CopyFrom(configuration_to_pb(description.configuration))
    return message.SerializeToString()


def decode_description(data: bytes) -> Description:
    """Decodes the response to Describe. Raises MalformedMessage if it is invalid."""
    message = parse(pb.DescribeResponse, data)
    if not 0 < message.cluster_id <= NUMBER_MAX:
        raise MalformedMessage(f"a cluster has the id {message.cluster_id}; it is from 1 to {NUMBER_MAX}")
    if not message.HasField("configuration"):
        return Description(message.cluster_id, None)
    try:
        configuration = configuration_from_pb(message.configuration)
    except ConfigError as error:
        raise MalformedMessage(f"an invalid configuration: {error}") from None
    if configuration.cluster_id != message.cluster_id:
        raise MalformedMessage(
            f"cluster {message.cluster_id:x} has the configuration of cluster {configuration.cluster_id:x}"
        )
    if not all(0 < member.member_id <= NUMBER_MAX for member in configuration.members):
        raise MalformedMessage(f"a member id is not from 1 to {NUMBER_MAX}")
    return Description(message.cluster_id, configuration, tuple(message.ancestors))


def join_identity(description: Description, name: str, peer_url: str) -> tuple[int, int]:
    """Returns the cluster id and the member id for the server ``name``. Raises RefusedByCluster if it was not added."""
    configuration = description.configuration
    if configuration is None:
        raise RefusedByCluster(
            f"cluster {description.cluster_id:x} is still forming. If this server is an initial member, start it with "
            "--initial-cluster-state new"
        )
    at_our_address = [m for m in configuration.members if _is_same_address(m.peer_url, peer_url)]
    pending = [member for member in at_our_address if not member.incarnation]
    for member in pending:
        if member.name in ("", name):
            return description.cluster_id, member.member_id
    where = f"cluster {description.cluster_id:x}"
    advice = how_to_add(Member(0, 0, name, peer_url))  # each loop below raises for its first match
    for member in pending:
        raise RefusedByCluster(
            f"{where} expects {_who(member)} at this address, but this server is named {name!r}. Start it with --name "
            f"{shown(member.name)}, or remove that member and add this one: {advice}"
        )
    for member in at_our_address:
        raise RefusedByCluster(
            f"{_who(member)} has already joined {where} with another data directory. Start this server with that "
            f"directory. If it is lost, run `paxos-rsm member replace {shown(member.name)}`, and start it again"
        )
    for member in configuration.members:
        if member.name == name:
            raise RefusedByCluster(
                f"{where} has {_who(member)}, but this server has the same name and the peer URL {peer_url}. Correct "
                f"--initial-cluster, run `paxos-rsm member update {member.member_id:x} --peer-urls {peer_url}`, or "
                "start this server with another --name"
            )
    members = ", ".join(
        f"{shown(m.name) or '(not started yet)'}={shown(m.peer_url)}"
        for m in configuration.members[:MEMBERS_SHOWN_MAX]
    )
    raise RefusedByCluster(
        f"this server, {name!r} at {peer_url}, is not a member of {where}, which has {members}. "
        f"Add it first: {advice}"
    )


def _is_same_address(one: str, other: str) -> bool:
    try:
        return url_address(one) == url_address(other)
    except ConfigError:
        return one == other


def _who(member: Member) -> str:
    return f"member {shown(member.name)!r} (id {member.member_id:x}) at {shown(member.peer_url)}"


def _open_channel(url: str) -> RpcChannel:
    return Channel(url_address(url), channel_options(TransportOptions()))


async def describe(
    urls: Sequence[str],
    *,
    check: Callable[[Description], object] = lambda _: None,
    open_channel: Callable[[str], RpcChannel] = _open_channel,
    patience_s: float = TIMEOUT_S,
    lag_s: float = LAG_S,
) -> Description:
    """Asks the servers at ``urls`` until one has a configuration that ``check`` accepts.

    ``check`` may raise RefusedByCluster, which is raised here if no server gives a better answer for ``lag_s`` seconds.
    Also raises RefusedByCluster if the cluster is still forming, and ConfigError if no server answers within
    ``patience_s`` seconds or a URL is invalid.
    """
    for url in urls:
        url_address(url)
    if not urls:
        raise ConfigError(
            "no other member is known: name all members of the cluster in --initial-cluster, including this server"
        )
    loop = asyncio.get_running_loop()
    deadline = loop.time() + patience_s
    refused_at: float | None = None
    call_s = CALL_S
    while True:
        refusal: RefusedByCluster | None = None
        forming_url: str | None = None
        silent: list[str] = []
        async with contextlib.aclosing(_answers([open_channel(url) for url in urls], call_s)) as answers:
            async for index, description in answers:
                if isinstance(description, str):  # the reason why there is no answer
                    silent.append(f"{urls[index]} ({description})")
                    continue
                if description.configuration is None:
                    forming_url = urls[index]
                    continue
                try:
                    check(description)
                except RefusedByCluster as error:
                    refusal = error
                    continue
                return description
        now = loop.time()
        if refusal is None:
            refused_at = None
        else:
            refused_at = now if refused_at is None else refused_at
            if now >= min(refused_at + lag_s, deadline):
                raise refusal
        if now >= deadline:
            silent_note = f"; no answer from {'; '.join(sorted(silent))}" if silent else ""
            if forming_url is None:
                raise ConfigError(
                    "--initial-cluster-state existing: no server of the cluster has answered within "
                    f"{patience_s:g} s{silent_note}. Check the addresses in --initial-cluster, and that the servers "
                    f"run. {HOW_TO_FOUND}"
                )
            raise RefusedByCluster(
                f"the cluster at {forming_url} is still forming after {patience_s:g} s, and a server can only join one "
                f"that runs{silent_note}. Start its other members first. {HOW_TO_FOUND}"
            )
        call_s = min(call_s + CALL_S, max(CALL_S, deadline - now))
        await asyncio.sleep(PAUSE_S)


async def newest_description(channels: Iterable[RpcChannel], incarnation: NodeId = 0) -> Description | None:
    """Asks all servers once, at the same time. Returns the newest configuration, or None if none has one.

    With TLS, servers describe the cluster only to the hosts of its members. Raises RemovedPermanently if one says
    instead that ``incarnation`` was removed. A substitute on this host would have been such a member.
    """
    descriptions: list[Description] = []
    with contextlib.suppress(TimeoutError):
        async with (
            contextlib.aclosing(_answers(channels, CALL_S, incarnation)) as answers,
            asyncio.timeout(None) as limit,
        ):
            async for _, answer in answers:
                if isinstance(answer, Description) and answer.configuration:
                    descriptions.append(answer)
                    if limit.when() is None:
                        limit.reschedule(asyncio.get_running_loop().time() + STRAGGLERS_S)
    return max(descriptions, key=_progress, default=None)


async def _answers(
    channels: Iterable[RpcChannel], call_s: float, incarnation: NodeId = 0
) -> AsyncGenerator[tuple[int, Description | str], None]:
    """Asks all servers at the same time. Yields the index of a channel with its answer, or with why there is none."""
    calls = [start_task(_ask(channel, call_s, incarnation)) for channel in channels]
    waiting = set(calls)
    try:
        while waiting:
            done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            for number in sorted(map(calls.index, done)):
                yield number, calls[number].result()
    finally:
        for call in calls:
            call.cancel()
        await asyncio.gather(*calls, return_exceptions=True)


def _progress(description: Description) -> tuple[int, ...]:
    """Returns a sort key that is higher for a later configuration: it grows with each removal and each join."""
    configuration = description.configuration
    return (len(configuration.removed), len(configuration.everybody)) if configuration is not None else ()


async def _ask(channel: RpcChannel, call_s: float, incarnation: NodeId) -> Description | str:
    """Returns one server's description, or why there is none. Closes the channel. Raises RemovedPermanently."""
    request = pb.DescribeRequest(incarnation=incarnation).SerializeToString()
    try:
        return decode_description(await channel.unary(DESCRIBE_METHOD, request, timeout_s=call_s))
    except RpcError as error:
        if incarnation and error.code is StatusCode.NOT_FOUND:
            raise RemovedPermanently(REMOVED) from None
        return NO_PEER_PORT if error.code is StatusCode.UNIMPLEMENTED else str(error)
    except MalformedMessage as error:
        return str(error)
    finally:
        await channel.close()
