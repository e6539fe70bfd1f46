"""Raises a directory's format before its log gets entries that earlier releases would misread. They then refuse it.

They take ``HALVE_ON_WRITE`` for a number of revisions, so their replay would refuse acknowledged writes. A server
raises the format before it votes for that rule, so a quorum has done so when the rule is decided. The formats of
objects need no such step, because a server stops at an edition that it does not know.

Installing a snapshot writes to the log, and so raises the format too. If a server crashes just before that, an earlier
release opens its directory. It then finds no quorum, and stops when a peer refuses its protocol level.
"""

from collections.abc import Sequence

from paxos_rsm._proto.kv_pb2 import SetRulesRequest
from paxos_rsm.api.callers.identity import SERVER
from paxos_rsm.api.kv_codec import KvCodec
from paxos_rsm.core.codec.frames import decode_frame
from paxos_rsm.core.datadir.directory import DataDirectory
from paxos_rsm.core.datadir.identity import UPGRADED_FORMAT_VERSION
from paxos_rsm.core.paxos.ready import Write, WriteAccepted, WriteDecided
from paxos_rsm.core.paxos.types import Batch, split_frames
from paxos_rsm.machines.frames import Frame
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.types import HALVE_ON_WRITE, SetRules

ENCODED_RULE = SetRulesRequest(kept_revisions=HALVE_ON_WRITE).SerializeToString()
"""Only entries with these bytes are decoded."""


def upgrade_format_if_needed(
    directory: DataDirectory, store: KeyValueMachine, writes: Sequence[Write]
) -> None:
    """Runs on the log's thread. The store may also have the rule from a snapshot or a backup. Raises OSError."""
    if directory.identity.format_version >= UPGRADED_FORMAT_VERSION:
        return
    if _is_new_rule(store.rules) or any(map(_sets_new_rule, writes)):
        directory.change_identity(format_version=UPGRADED_FORMAT_VERSION)


def _is_new_rule(command: object) -> bool:
    return isinstance(command, SetRules) and command.kept_revisions == HALVE_ON_WRITE


def _sets_new_rule(write: Write) -> bool:
    entry = write.entry if isinstance(write, (WriteAccepted, WriteDecided)) else None
    if not isinstance(entry, Batch) or ENCODED_RULE not in entry.data:
        return False
    frames = map(decode_frame, split_frames(entry.data))
    own = [frame for frame in frames if isinstance(frame, Frame) and frame.caller == SERVER]
    return any(_is_new_rule(KvCodec().decode(command)) for frame in own for command in frame.commands)
