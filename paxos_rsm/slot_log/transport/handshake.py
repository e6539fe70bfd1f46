"""The handshake of a peer stream: what each server says about itself, and why the other may refuse it.

A stream begins with a :class:`Hello`, which the other server answers with its own Hello or a :class:`Refusal`. Both
compare the other's Hello with what they remember (:class:`PeerBook`):

- Another incarnation under a known member id means that the data directory was wiped or replaced, and that its votes
  are lost (rule 9). Only a *pending* member, which was added and has not joined yet, may have any incarnation.
- A new process must continue the one that was heard last. Its *boots* (slot_log/datadir/identity.py) must include that
  one, and the next boot must have begun with every record of the log that the peer had reported as durable. Each frame
  reports that number, so it covers every vote that was counted. Otherwise the directory is an old copy, or one of two
  copies.
- A new process waits while the earlier one is connected and sends messages. It may be a copy of a running server.
- A virtual machine that is set back with its memory is the same process as before. Hellos of one process cannot be
  compared, because one may be read late. So each Hello also says what its sender has heard, and the receiver compares
  that with its own log (:func:`check_own_log`).
- A *stranger* knows a configuration but is not in ours. It may be in a later one, and may be the only one to tell us
  about it, so its stream is accepted. Its votes do not count (``paxos``).

Only a running peer that has heard the later process or record can recognise a copy. So a server that was refused as
one records that in its identity. A copy refuses a member that was added later until that member knows a
configuration, so such a peer cannot recognise the copy before then.

After a *fatal* refusal the refused server should stop: its directory must never vote again, or it has no data yet and
the cluster does not want it. Other refusals are repeated at each attempt until an operator fixes the cause, so that a
stranger at a peer's address cannot stop a working server.
"""

import shlex
from collections.abc import Iterable, Mapping, Sized
from dataclasses import field
from enum import IntEnum

from paxos_rsm.machines.kinds import MachineKind, describe_kind
from paxos_rsm.machines.pausing import KNOWS_NO_PAUSES
from paxos_rsm.machines.user_code.programs.format import CODE_VERSION, differences
from paxos_rsm.machines.user_code.programs.gates import GatePromise, is_gated, promise_of
from paxos_rsm.machines.version_floor import version_in
from paxos_rsm.paxos.membership import Configuration, Member
from paxos_rsm.paxos.messages import (
    Accepted,
    Message,
    Promise,
)
from paxos_rsm.paxos.types import NO_BALLOT, Ballot, NodeId, Slot
from paxos_rsm.slot_log.codec.boots import Boot, boots_from_pb, boots_to_pb
from paxos_rsm.slot_log.codec.entries import ballot_to_pb, member_from_pb, member_to_pb
from paxos_rsm.slot_log.codec.messages import NUMBER_MAX, MalformedMessage, read_ballot
from paxos_rsm.slot_log.wal.base import KEEP_BOTH
from paxos_rsm.util.structs import mutable, record
from paxos_rsm.v1 import paxos_pb2 as pb

PROTOCOL_VERSIONS = (1,)
"""Versions of the peer protocol that this code supports."""

LEVEL = 11
"""The protocol level of this release. Every release raises it.

A new message or command needs a gate only while members of the previous release may run.
"""
LEVEL_MIN = 10
"""The level of the previous release. Members below it are refused."""

TEXT_CHARS_MAX = 4_096
LIST_ITEMS_MAX = 256

STRANGERS_MAX = 64
"""Maximum number of servers that know a configuration other than ours."""

SHOWN_CHARS_MAX = 200
"""Maximum length of another server's text in our messages."""

ALIGN_PROGRAMS = (
    "Give all members the same code and settings. To change a raw state machine, use a full stop, or gate the "
    "change, raise code_version and set oldest_compatible_version. List modules with a host's settings in "
    "local_modules (docs/reference/raw-machines.md#change-the-code)"
)


@record
class Hello:
    """What a server says about itself at the start of a stream.

    ``promised`` must be *durable*: otherwise a crash could lose it and make the server look like an old copy.
    ``process`` is a random number of this process, not 0.
    """

    cluster_id: int
    member: Member
    boot_count: int
    promised: Ballot
    formed: bool
    versions: tuple[int, ...] = PROTOCOL_VERSIONS
    process: int = 0
    joining: bool = False
    """Whether it is joining a running cluster and does not know the configuration yet. Excludes ``formed``."""
    restored_from: str = ""
    """Checksum of the backup that its directory was restored from. It is part of the cluster id."""
    level: int = LEVEL
    machine_versions: Mapping[int, int] = field(default_factory=dict)
    """Versions of the state machine's code (VersionedStateMachine)."""
    machine_forms: Mapping[int, int] = field(default_factory=dict)
    """Hashes of that code (FormedStateMachine)."""
    boots: tuple[Boot, ...] = ()
    """The latest starts on its directory, this one last."""
    durable_record: int = 0
    """Number of the last durable record of its log."""
    heard_records: Mapping[NodeId, int] = field(default_factory=dict)
    """The highest such number that each peer has reported to it; the transport sets it."""
    log_samples: Mapping[Slot, int] = field(default_factory=dict)
    """Checksums of some decided entries (slot_log/replica/checks/forked_logs.py)."""
    machine_kind: str = ""
    """A MachineKind."""
    machine_version_min: int = 0
    """The lowest version of a raw state machine that may run its log (machines/version_floor.py)."""
    oldest_compatible_version: int = KNOWS_NO_PAUSES
    """That of its service or raw state machine. For the latter, 0 admits any version (``programs/gates.py``)."""
    program: bytes = b""
    """That of its raw state machine or service. Empty for other kinds."""
    program_is_inherited: bool = False
    """Whether its directory has had that program since release 0.12.0, which did not compare programs."""
    ancestors: tuple[int, ...] = ()
    """Ids of the clusters that its cluster comes from. Only sent to servers that join, in a Description."""


class RefusalReason(IntEnum):
    """Why a server refuses another one. The numbers are part of the protocol."""

    UNSPECIFIED = 0
    WRONG_CLUSTER = 1
    UNKNOWN_INCARNATION = 2
    ROLLED_BACK = 3
    NOT_A_MEMBER = 4
    VERSION = 5
    REMOVED = 6
    IN_USE = 7
    FORKED = 8
    TOO_OLD = 9
    OTHER_PROGRAM = 10


@record
class Refusal:
    """The answer to a Hello that is refused. ``message`` is for the operator of the refused server."""

    reason: RefusalReason
    message: str
    fatal: bool
    forked_from: NodeId = 0
    """With FORKED: the incarnation that refuses, which may not be the member that was dialled. 0: unknown."""


@mutable
class _Heard:
    boot_count: int
    process: int
    promised: Ballot
    durable_record: int


class PeerBook:
    """What a server remembers about its peers."""

    def __init__(self, member_ids: frozenset[int] | set[int]) -> None:
        self._named: dict[int, NodeId | None] = dict.fromkeys(member_ids)
        """By member ID: its incarnation, or None if it has not joined yet."""
        self._removed: set[NodeId] = set()
        self._heard: dict[NodeId, _Heard] = {}
        self._last_of: dict[int, NodeId] = {}
        self._strangers: dict[int, NodeId] = {}
        self.formed = False

    def set_configuration(self, configuration: Configuration) -> None:
        """Takes the members from a decided configuration, and forgets the peers that it removes or replaces."""
        earlier_nodes = {node for node in self._named.values() if node is not None}
        self._named = {member.member_id: member.incarnation or None for member in configuration.members}
        self._removed |= earlier_nodes
        self._removed.update(configuration.removed)
        self._removed -= configuration.everybody
        self._strangers = {
            member_id: node
            for member_id, node in self._strangers.items()
            if member_id not in self._named and node not in self._removed
        }
        self.formed = True
        self._last_of = {m: n for m, n in self._last_of.items() if self._stands_for(m, n)}
        kept = set(self._last_of.values())
        self._heard = {node: heard for node, heard in self._heard.items() if node in kept}

    def is_member(self, member_id: int) -> bool:
        """Whether there is such a member, in the configuration or, before there is one, in the initial list."""
        return member_id in self._named

    def named(self, member_id: int) -> NodeId | None:
        """Returns the incarnation of a member; None for a pending one and before the cluster has formed."""
        return self._named.get(member_id)

    def is_pending(self, member_id: int) -> bool:
        """Whether the member was added and has not joined yet."""
        return self.formed and member_id in self._named and self._named[member_id] is None

    def is_removed(self, node: NodeId) -> bool:
        """Whether this incarnation was removed, according to the configuration or our own memory."""
        return node in self._removed

    def allows(self, node: NodeId) -> bool:
        """Whether streams with this incarnation may stay open."""
        return not self.formed or node in self._heard or node in self._named.values()

    def _stands_for(self, member_id: int, node: NodeId) -> bool:
        """Whether this incarnation may still act as the member with this ID."""
        if member_id in self._named:
            return self._named[member_id] in (None, node) and node not in self._removed
        return self._strangers.get(member_id) == node

    def is_stranger(self, member_id: int) -> bool:
        """Whether we accept a server with this id that is in no configuration we know."""
        return member_id in self._strangers

    def takes_stranger(self, hello: Hello) -> bool:
        """Whether to accept a server that is not in our configuration: it may be in a later one."""
        has_capacity = hello.member.member_id in self._strangers or len(self._strangers) < STRANGERS_MAX
        return hello.formed and has_capacity

    def hear(self, hello: Hello) -> None:
        node, member_id = hello.member.incarnation, hello.member.member_id
        if member_id not in self._named:
            self._strangers[member_id] = node
        known = self._heard.get(node)
        if known is None:
            # A pending member may still be wiped and start again. Keeps only its latest Hello.
            self._heard.pop(self._last_of.get(member_id, 0), None)
            self._last_of[member_id] = node
            known = self._heard[node] = _Heard(0, 0, NO_BALLOT, 0)
        known.boot_count, known.process = hello.boot_count, hello.process
        known.promised = max(known.promised, hello.promised)
        known.durable_record = max(known.durable_record, hello.durable_record)

    def hear_frame(self, node: NodeId, durable_record: int, messages: Iterable[Message]) -> None:
        """Remembers what a frame proves about the log of a peer. Call it before the votes in it are counted."""
        known = self._heard.get(node)
        if known is None:
            return
        if known.durable_record < durable_record:
            known.durable_record = durable_record
        for message in messages:
            if (type(message) is Promise or type(message) is Accepted) and known.promised < message.ballot:
                known.promised = message.ballot

    def heard_records(self) -> dict[NodeId, int]:
        return {node: known.durable_record for node, known in self._heard.items()}

    def is_new_process(self, hello: Hello) -> bool:
        """Whether another process of this incarnation was heard last."""
        known = self._heard.get(hello.member.incarnation)
        return known is not None and known.process != hello.process

    def rolled_back(self, hello: Hello) -> str | None:
        """Returns the evidence that the sender of this Hello runs on an old copy of its directory, or None."""
        if not self.is_new_process(hello):
            return None
        known = self._heard[hello.member.incarnation]
        if hello.boot_count < known.boot_count:
            return f"its boot count is {hello.boot_count}, and was {known.boot_count} before"
        if hello.boot_count == known.boot_count:
            return f"another process has connected with the same boot count, {known.boot_count}"
        if hello.promised < known.promised:
            return (
                f"it has lost a promise: it has promised {hello.promised}, and {known.promised} before that"
            )
        # After many starts, the list does not reach back to the known boot.
        starts_since = hello.boot_count - known.boot_count
        earlier, later = hello.boots[:-starts_since], hello.boots[-starts_since:]
        if earlier and earlier[-1].process != known.process:
            return f"start number {known.boot_count} of this member was on another copy"
        if later and later[0].began_at < known.durable_record:
            return _lacks_records(later[0].began_at, known.durable_record)
        return None


def check_hello(mine: Hello, theirs: Hello, known: PeerBook, *, is_connected: bool = False) -> Refusal | None:
    """Returns why the server ``mine`` refuses ``theirs``, or None if it accepts.

    ``is_connected``: a stream with their incarnation is open. The first rule that applies decides.
    """
    member = theirs.member
    is_outsider = known.formed and not theirs.formed

    # Can it run this cluster's log?
    if theirs.cluster_id != mine.cluster_id:
        text = _other_cluster(mine, theirs, is_outsider)
        return Refusal(RefusalReason.WRONG_CLUSTER, text, fatal=is_outsider)
    if not set(theirs.versions) & set(mine.versions):
        return Refusal(RefusalReason.VERSION, _other_protocol(mine, theirs), fatal=False)
    if theirs.level < LEVEL_MIN:  # not fatal, or the first upgraded member would stop all the others
        return Refusal(RefusalReason.TOO_OLD, _old_release(mine, theirs), fatal=False)
    if theirs.machine_kind != mine.machine_kind:
        return Refusal(RefusalReason.VERSION, _other_machine(mine, theirs), fatal=is_outsider)
    if version_in(theirs.machine_versions) < mine.machine_version_min:
        return Refusal(RefusalReason.VERSION, _old_machine(mine, theirs), fatal=True)

    # Is it another member?
    if member.member_id == mine.member.member_id:
        return Refusal(RefusalReason.NOT_A_MEMBER, _same_id(mine, member), fatal=False)
    if known.is_removed(member.incarnation):
        return Refusal(RefusalReason.REMOVED, _removed(member), fatal=True)
    if not known.is_member(member.member_id) and not known.takes_stranger(theirs):
        # A member that was just added may connect before we know of it.
        fatal = is_outsider and not theirs.joining
        return Refusal(RefusalReason.NOT_A_MEMBER, _not_a_member(mine, member), fatal=fatal)

    # Does it still have every vote of that member (rule 9)?
    named = known.named(member.member_id)
    if named is not None and named != theirs.member.incarnation:
        return Refusal(RefusalReason.UNKNOWN_INCARNATION, _wiped(member, named), fatal=is_outsider)
    if evidence := known.rolled_back(theirs):
        return Refusal(RefusalReason.ROLLED_BACK, _old_copy(member, evidence), fatal=True)
    if is_connected and known.is_new_process(theirs):
        return Refusal(RefusalReason.IN_USE, _in_use(member), fatal=False)

    # Would it execute commands as this server does?
    if _must_not_share_log(mine, theirs):  # not fatal, because neither side knows which one is wrong
        return Refusal(RefusalReason.OTHER_PROGRAM, _other_program(mine, theirs), fatal=False)
    return None


def differing_parts(mine: Hello, theirs: Hello) -> tuple[str, ...]:
    """Returns the parts in which two programs differ, unless a gate or a service's new version allows for that."""
    if not mine.program or not theirs.program:
        return ()
    parts = differences(mine.program, theirs.program)
    if mine.machine_kind == MachineKind.RAW:
        return () if is_gated(_gate_promise(mine), _gate_promise(theirs)) else parts
    return () if CODE_VERSION in parts else parts


def _gate_promise(hello: Hello) -> GatePromise:
    return promise_of(hello.program, hello.oldest_compatible_version)


def _must_not_share_log(mine: Hello, theirs: Hello) -> bool:
    """A service pauses for another program, but a raw state machine cannot."""
    if mine.machine_kind != MachineKind.RAW:
        return False
    if mine.program_is_inherited and theirs.program_is_inherited:
        return False  # an upgrade of paxos_rsm must not stop members that have always differed
    return bool(differing_parts(mine, theirs))


def check_own_log(mine: Hello, theirs: Hello) -> Refusal | None:
    """Returns why the server ``mine`` must stop, if an accepted peer has heard of records that its log lacks."""
    heard = theirs.heard_records.get(mine.member.incarnation, 0)
    if heard > mine.durable_record:
        evidence = _lacks_records(mine.durable_record, heard)
        return Refusal(RefusalReason.ROLLED_BACK, _old_copy(mine.member, evidence), fatal=True)
    return None


# ---- messages for the operator of a refused server ---------------------------------------------------------


def _other_cluster(mine: Hello, theirs: Hello, is_outsider: bool) -> str:
    member = theirs.member
    who = _who(member)
    if theirs.restored_from != mine.restored_from:
        text = (
            f"{who}, of cluster {theirs.cluster_id:x}, {_began(theirs)}; {mine.member.name!r} at "
            f"{mine.member.peer_url}, of cluster {mine.cluster_id:x}, {_began(mine)}. Restore all members "
            "of a cluster from the same backup file, with the same options (`paxos-rsm snapshot restore`), or none "
            "of them"
        )
    else:
        text = (
            f"{who} belongs to cluster {theirs.cluster_id:x}, but {mine.member.name!r} at "
            f"{mine.member.peer_url} to cluster {mine.cluster_id:x}: check that both were started with the same "
            "--initial-cluster and --initial-cluster-token, and that each address is that of the member it names"
        )
    if is_outsider and theirs.restored_from:
        text += (
            ". If the backup is to replace the cluster that runs, keep this directory: stop all servers of that "
            "cluster, restore the backup for each, and start this server again"
        )
    if is_outsider:
        text += (
            f". To join the cluster that runs: {how_to_add(member)}. If `paxos-rsm member list` has a member at "
            "that address whose directory is lost, use `paxos-rsm member replace` instead, with an empty directory"
        )
    return text


def _other_protocol(mine: Hello, theirs: Hello) -> str:
    return (
        f"{_who(theirs.member)} speaks versions {_listed(theirs.versions)} of the protocol between servers, "
        f"{mine.member.name!r} speaks {_listed(mine.versions)}: upgrade the older of the two, first to a "
        "release that speaks both"
    )


def _old_release(mine: Hello, theirs: Hello) -> str:
    return (
        f"{_who(theirs.member)} runs a release of paxos-rsm that is too old to work with that of {mine.member.name!r}. "
        "Stop all members, upgrade them, and start them again"
    )


def _other_machine(mine: Hello, theirs: Hello) -> str:
    return (
        f"{_who(theirs.member)} runs {describe_kind(theirs.machine_kind)}, but {mine.member.name!r} runs "
        f"{describe_kind(mine.machine_kind)}. Start all members with the same state machine"
    )


def _old_machine(mine: Hello, theirs: Hello) -> str:
    return (
        f"{_who(theirs.member)} runs version {version_in(theirs.machine_versions)} of the state machine, but the "
        f"cluster's log needs version {mine.machine_version_min}. Install the newer code there, and start it again"
    )


def _other_program(mine: Hello, theirs: Hello) -> str:
    parts = shown(", ".join(differing_parts(mine, theirs)))
    return (
        f"{_who(theirs.member)} and {mine.member.name!r} run different code without a gate: they differ in "
        f"{parts}. {ALIGN_PROGRAMS}"
    )


def _same_id(mine: Hello, member: Member) -> str:
    return (
        f"{_who(member)} has the same member id as the server that it has reached, {mine.member.name!r} at "
        f"{mine.member.peer_url}: two servers have the same --name, or a server has its own address for a peer"
    )


def _removed(member: Member) -> str:
    return (
        f"{_who(member)} was removed from the cluster and takes no part in it any more. After `paxos-rsm member "
        f"replace`, just start the server again. Otherwise, to bring it back as a new member: {how_to_add(member)}"
    )


def _not_a_member(mine: Hello, member: Member) -> str:
    return (
        f"{_who(member)} is not a member of cluster {mine.cluster_id:x}. After `paxos-rsm member replace`, just start "
        f"the server again. Otherwise add it: {how_to_add(member)}. Or correct its --name, "
        "--initial-advertise-peer-urls and --initial-cluster"
    )


def _wiped(member: Member, named: NodeId) -> str:
    return (
        f"{_who(member)} has a data directory that this cluster does not know; it knows this member by incarnation "
        f"{named:x}. The directory was wiped or replaced, and the votes that were in it are gone, so it cannot "
        "come back under the old identity. Start it with its own old directory if that still exists. "
        f"{how_to_replace(member)}"
    )


def _in_use(member: Member) -> str:
    return (
        f"{_who(member)} is still connected from another process. If that has just ended, this one is accepted within "
        "seconds. Otherwise two servers run on copies of one data directory: stop the one on the copy"
    )


def _lacks_records(last: int, reported: int) -> str:
    return f"its log ended with record {last}, but the member had reported record {reported} as durable"


def _old_copy(member: Member, evidence: str) -> str:
    return (
        f"{_who(member)} runs on an old copy of its data directory, or has run on one before, or a second server runs "
        f"on a copy of it: {evidence}. {KEEP_BOTH}. This one never votes again; to read its data, start a copy of it "
        f"with --force-new-cluster at other addresses. The member can run on the other one. {how_to_replace(member)}"
    )


def _who(member: Member) -> str:
    return f"member {shown(member.name)!r} (id {member.member_id:x}, incarnation {member.incarnation:x})"


def how_to_replace(member: Member) -> str:
    """Returns how to replace a member whose directory is refused, as sentences for its operator."""
    return (
        f"To replace the member, run `paxos-rsm member replace {shlex.quote(shown(member.name))}` and start this "
        "server again. If the cluster has no leader, start the old leader first"
    )


def how_to_add(member: Member) -> str:
    """Returns the steps that add a server as a new member, for use inside an error message."""
    name, url = shown(member.name) or "NAME", shown(member.peer_url) or "URL"
    return (
        f"`paxos-rsm member add {name} --peer-urls {url}`, then start it with an empty data directory and "
        "--initial-cluster-state existing"
    )


def shown(text: str) -> str:
    """Shortens another server's text for a message."""
    return text if len(text) <= SHOWN_CHARS_MAX else f"{text[:SHOWN_CHARS_MAX]}..."


def _began(hello: Hello) -> str:
    return (
        f"was restored from the backup {shown(hello.restored_from)}" if hello.restored_from else "began empty"
    )


def _listed(versions: tuple[int, ...]) -> str:
    return ", ".join(map(str, versions)) or "none"


# ---- protobuf ----------------------------------------------------------------------------------------------

_SAME = (
    "cluster_id",
    "boot_count",
    "formed",
    "process",
    "joining",
    "restored_from",
    "level",
    "durable_record",
    "machine_kind",
    "machine_version_min",
    "program",
    "program_is_inherited",
)
"""Fields of a Hello that are the same in protobuf."""


def hello_to_pb(hello: Hello) -> pb.Hello:
    return pb.Hello(
        member=member_to_pb(hello.member),
        promised=ballot_to_pb(hello.promised),
        versions=hello.versions,
        machine_versions=hello.machine_versions,
        machine_forms=hello.machine_forms,
        oldest_compatible_version=hello.oldest_compatible_version,
        lives=boots_to_pb(hello.boots),
        heard_records=hello.heard_records,
        log_samples=hello.log_samples,
        **{name: getattr(hello, name) for name in _SAME},
    )


def hello_from_pb(message: pb.Hello) -> Hello:
    """Converts a Hello from protobuf. Raises MalformedMessage if a part is missing or invalid."""
    member = message.member
    for what, number in (
        ("cluster id", message.cluster_id),
        ("member id", member.member_id),
        ("incarnation", member.incarnation),
        ("boot count", message.boot_count),
    ):
        if not 0 < number <= NUMBER_MAX:
            raise MalformedMessage(f"a Hello has the {what} {number}; it is from 1 to {NUMBER_MAX}")
    if not message.process:
        raise MalformedMessage("a Hello does not say which process it is from")
    lists: list[Sized] = [member.client_urls, message.versions, message.lives, message.heard_records]
    lists += [message.machine_versions, message.machine_forms, message.log_samples]
    if max(map(len, lists)) > LIST_ITEMS_MAX:
        raise MalformedMessage(f"a Hello has a list of more than {LIST_ITEMS_MAX} items")
    texts = (member.name, member.peer_url, *member.client_urls, message.restored_from, message.machine_kind)
    if any(len(text) > TEXT_CHARS_MAX for text in texts):
        raise MalformedMessage(f"a Hello has a text of more than {TEXT_CHARS_MAX} characters")
    return Hello(
        member=member_from_pb(member),
        promised=read_ballot(message, "promised"),
        versions=tuple(message.versions),
        machine_versions=dict(message.machine_versions),
        machine_forms=dict(message.machine_forms),
        oldest_compatible_version=message.oldest_compatible_version,
        boots=boots_from_pb(message.lives),
        heard_records=dict(message.heard_records),
        log_samples=dict(message.log_samples),
        **{name: getattr(message, name) for name in _SAME},
    )


def refusal_to_pb(refusal: Refusal) -> pb.Refusal:
    reason = pb.Refusal.Reason.ValueType(int(refusal.reason))
    return pb.Refusal(
        reason=reason, message=refusal.message, fatal=refusal.fatal, forked_from=refusal.forked_from
    )


def refusal_from_pb(message: pb.Refusal) -> Refusal:
    """Converts a Refusal from protobuf. An unknown reason becomes UNSPECIFIED; the message is kept."""
    try:
        reason = RefusalReason(message.reason)
    except ValueError:
        reason = RefusalReason.UNSPECIFIED
    return Refusal(reason, message.message[:TEXT_CHARS_MAX], message.fatal, message.forked_from)
