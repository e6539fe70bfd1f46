"""Formats messages, writes and entries for the transcripts."""

from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.configuration_changes import (
    AddMember,
    JoinMember,
    PromoteMember,
    RemoveMember,
)
from paxos_rsm.paxos.ready import WriteAccepted, WriteDecided, WriteDecidedThrough, WritePromise
from paxos_rsm.paxos.types import NO_BALLOT, Batch, ConfigChange, split_frames
from tests.scripts.script import numbers


def ballot_words(ballot):
    """Formats round and node: ``2.1``."""
    return "none" if ballot == NO_BALLOT else f"{ballot.round}.{ballot.node}"


def frame_words(frame):
    """Formats the text of a frame. Of a large one, only its first letter and its size."""
    text = frame.decode()
    return text if len(text) <= 12 else f"{text[0]}...({len(text)} bytes)"


def members_words(configuration):
    """Lists the voters, then the other members."""
    words = numbers(sorted(configuration.nodes))
    for member in configuration.members:
        if not member.incarnation:
            words += f", awaited {member.member_id}"
        elif member.learner:
            words += f", learner {member.incarnation}"
    return words


def change_words(change):
    """Describes a requested change."""
    if isinstance(change, AddMember):
        return f"add member {change.member.member_id}"
    if isinstance(change, JoinMember):
        return f"member {change.member_id} is {change.incarnation}"
    if isinstance(change, RemoveMember):
        return f"remove member {change.member_id}"
    if isinstance(change, PromoteMember):
        return f"promote member {change.member_id}"
    return f"member {change.member_id} is at {change.peer_url}"


def entry_words(entry):
    """Describes the content of an entry."""
    if isinstance(entry, Batch):
        return "+".join(map(frame_words, split_frames(entry.data)))
    if isinstance(entry, ConfigChange):
        changed = entry.configuration.changes
        return ("members " if changed else "genesis of ") + members_words(entry.configuration)
    return "no-op"


def slots_words(slots):
    """Formats ``slot 2`` or ``slots 2, 3``."""
    return f"slot {slots[0]}" if len(slots) == 1 else f"slots {numbers(slots)}"


def decided_words(entries):
    """Lists decided entries. Of many, only the first and the last."""
    if len(entries) > 4:
        return f"slots {entries[0][0]}..{entries[-1][0]}"
    return "; ".join(f"slot {slot}: {entry_words(entry)}" for slot, entry in entries) or "nothing"


def promise_words(message):
    """Describes one part of a promise."""
    to = "" if message.last is None else f" to {message.last}"
    parts = [f"Promise ballot {ballot_words(message.ballot)} covers from slot {message.first}{to}"]
    if message.compacted_through >= message.first:
        parts.append(f"but slots up to {message.compacted_through} are compacted")
    if message.unreadable:
        parts.append(f"but {slots_words(message.unreadable)} unreadable")
    parts += [f"voted {ballot_words(b)} slot {slot}: {entry_words(e)}" for slot, b, e in message.accepted]
    parts += [f"decided slot {slot}: {entry_words(e)}" for slot, e in message.decided]
    if not message.accepted and not message.decided:
        parts.append("holds nothing there")
    return "; ".join(parts)


def heartbeat_words(message):
    if message.leading:
        who = f"leads {ballot_words(message.ballot)}"
    elif message.ballot == NO_BALLOT:
        who = "follows nobody"
    else:
        who = f"follows {ballot_words(message.ballot)}"
    asked = f", asks for poll {message.poll}" if message.poll else ""
    asked += " and held" if message.hold_us else ""
    asked += ", has a slow disk" * message.disk_is_slow
    return (
        f"Heartbeat {who}, watermark {message.decided_through}, hears {numbers(sorted(message.reach))}{asked}"
    )


def message_words(message):
    """Describes a message, beginning with its kind."""
    match message:
        case m.Prepare(ballot, first, given_up):
            handed = f" (handed over by {ballot_words(given_up)})" if given_up != NO_BALLOT else ""
            return f"Prepare ballot {ballot_words(ballot)} from slot {first}{handed}"
        case m.Promise():
            return promise_words(message)
        case m.Accept(ballot, slot, entry, watermark):
            return f"Accept ballot {ballot_words(ballot)} slot {slot}: {entry_words(entry)} (watermark {watermark})"
        case m.Accepted(ballot, slots):
            return f"Accepted ballot {ballot_words(ballot)} {slots_words(slots)}"
        case m.Nack():
            return f"Nack to {ballot_words(message.refused)}: promised {ballot_words(message.promised)}"
        case m.Decide(ballot, watermark):
            return f"Decide ballot {ballot_words(ballot)} watermark {watermark}"
        case m.Heartbeat():
            return heartbeat_words(message)
        case m.HeartbeatReply(ballot, poll, held):
            return f"HeartbeatReply ballot {ballot_words(ballot)} poll {poll}{', holds' * held}"
        case m.CatchUp(first, last):
            return f"CatchUp from slot {first} to {last}"
        case m.CatchUpReply(promised, entries):
            return f"CatchUpReply {decided_words(entries)} (promised {ballot_words(promised)})"
        case m.Forward(frames, hops):
            return f"Forward {', '.join(map(frame_words, frames))}{' (second hop)' * hops}"
        case m.ReadRequest(_, hops, accepted):
            what = " for what is accepted" if accepted else ""
            return f"ReadRequest{what}{' (second hop)' * hops}"
        case m.ReadReply(_, index):
            return f"ReadReply index {index}" if index else "ReadReply refused"
        case m.ChangeRequest(number, change, hops):
            return f"ChangeRequest {number}: {change_words(change)}{' (second hop)' * hops}"
        case m.ChangeReply(number, refusal):
            return f"ChangeReply {number}: {refusal or 'done'}"
        case m.HandOver(ballot):
            return f"HandOver ballot {ballot_words(ballot)}"
    return str(message)


def own_words(message):
    """Describes a node's own vote or promise. It omits the accepted slots, which are in the node's own log."""
    if isinstance(message, m.Promise):
        return f"Promise ballot {ballot_words(message.ballot)}"
    return message_words(message)


def write_words(write):
    if isinstance(write, WritePromise):
        return f"promise {ballot_words(write.ballot)}"
    if isinstance(write, WriteAccepted):
        return f"vote {ballot_words(write.ballot)} slot {write.slot}: {entry_words(write.entry)}"
    if isinstance(write, WriteDecided):
        return f"decided slot {write.slot}: {entry_words(write.entry)}"
    return f"mark: decided through {write.slot}"


def is_silent(write):
    """Whether a write is left out of the transcript: nothing waits for these marks."""
    return isinstance(write, WriteDecidedThrough)
