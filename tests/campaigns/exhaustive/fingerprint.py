"""Reduces the state of a node to a value that is equal for states that behave equally.

A field that is wrongly ignored would hide executions from the search. So :data:`FIELDS` lists every field of every
mutable class, and :func:`fingerprint` refuses a class or a field that it does not know.
"""

import enum
from collections import deque
from dataclasses import is_dataclass
from typing import NamedTuple


class UnknownField(Exception):
    """The fields of a class differ from those in :data:`FIELDS`."""


class Fields(NamedTuple):
    """The fields of a class, separated by spaces. Only ``state`` is a part of the fingerprint."""

    state: str
    constant: str = ""
    """Never change in a search, or refer to an object that the fingerprint reaches in another way."""
    unused: str = ""
    """Caches, counters, and what only affects timeouts or the choice of a peer. The search has no ticks, and tries
    every choice."""


FIELDS = {
    "Node": Fields(
        "_core acceptor decisions proposer election reads reconfiguration",
        constant="ticks me settings rtts log _handlers",
        unused="succession congestion _route _sent_news _held_up_since _ticked_at _has_sent_heartbeat _behind",
    ),
    "NodeCore": Fields(
        "me log configurations",
        constant="now settings rtts random out withholds_beginning clock_us predecessor doublings",
        unused="_others _others_of",
    ),
    "SlotLog": Fields(
        "slots undecided max_slot decided_through released_through compacted_through unreadable written_watermark "
        "waits_for_state",
        constant="releases_on_request unapplied_slots",
    ),
    "SlotState": Fields("ballot entry decided"),
    "ConfigurationHistory": Fields("newest current forming _founders _changes"),
    "Acceptor": Fields("promised", constant="_core lease_promises"),
    "Decisions": Fields(
        "_watermark_ballot _watermark _requests _silent_peer",
        constant="_core",
        unused="_progress_at _backoff_ticks _known_decided",
    ),
    "ChunkRequests": Fields(
        "peer _chunk_slots _unrequested _in_flight _sent", constant="_chunk_bytes round_trip_ticks _window"
    ),
    "Proposer": Fields("ballot _refusals preparing leading phase", constant="_core _acceptor _decisions"),
    "Preparing": Fields(
        "_ballot _configuration _covering _next _best _highest",
        constant="_core _decisions",
        unused="_asked_at _unanswered _advanced_at needs_snapshot",
    ),
    "Leading": Fields(
        "ballot _promised_by _governed is_outgrown _first recovery_end _recovered _change _waiting _waiting_bytes "
        "is_paused next_slot in_flight _changed_in _announced",
        constant="_core _acceptor _decisions make_first defers_bulk holds_frames",
        unused="queued_count acked _proposed_at _decided_at",
    ),
    "Proposal": Fields("entry acks decided", unused="proposed_at sent_at"),
    "LeaderElection": Fields(
        "max_round",
        constant="_core disk_is_slow disk_is_stuck",
        unused="peers attempts start_at supports_until beat_at _linked_at _led_since has_news _leader _reach "
        "_known_of _known_at is_lagging _awaited _awaited_at",
    ),
    "Reads": Fields(
        "poll arrived polls _asked _confirming _next_id",
        constant="_core lease quorum",
        unused="_begun_at _sent_to_all _quickest _quickest_of _raced_at",
    ),
    "_Poll": Fields("index configuration askers acks", unused="sent_at begun_us holders is_race"),
    "Reconfiguration": Fields(
        "_waiting _under_way _relayed _seen",
        constant="_core _proposer _election _reads",
        unused="_close _recently_decided",
    ),
    "Recovered": Fields("promised slots decided_through compacted_through unreadable"),
}
_KNOWN = {name: set(" ".join(fields).split()) for name, fields in FIELDS.items()}
_STATE = {name: fields.state.split() for name, fields in FIELDS.items()}


def fingerprint(value, ignored=frozenset()):
    """Returns a hashable value. ``ignored`` names further fields, which have no effect in the scope of a search."""
    kind = type(value)
    if value is None or isinstance(value, int | bytes | str | enum.Enum):
        return value
    if isinstance(value, tuple | list | deque):
        return tuple([fingerprint(each, ignored) for each in value])
    if isinstance(value, set | frozenset):
        return frozenset(value)
    if kind is dict:
        return frozenset([(key, fingerprint(each, ignored)) for key, each in value.items()])
    if is_dataclass(kind) and kind.__hash__ is not None:
        return value  # immutable, and compared by all its fields
    name = kind.__name__
    found = set(vars(value) if hasattr(value, "__dict__") else kind.__slots__)
    if found != _KNOWN.get(name):
        differing = ", ".join(sorted(found ^ _KNOWN.get(name, set())))
        raise UnknownField(
            f"{name} has changed: add or remove {differing} in tests/campaigns/exhaustive/fingerprint.py"
        )
    return tuple([fingerprint(getattr(value, each), ignored) for each in _STATE[name] if each not in ignored])
