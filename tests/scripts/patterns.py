"""Patterns that select messages: ``Accept 1->3 slot 2, Nack``."""

import re
from dataclasses import dataclass
from typing import get_args

from paxos_rsm.paxos import messages as m
from paxos_rsm.paxos.types import Ballot
from tests.scripts.script import ScriptError

KINDS = {kind.__name__: kind for kind in get_args(m.Message)}

LINK = re.compile(r"(\d+|\*)->(\d+|\*)")


@dataclass
class Pattern:
    """One alternative of a pattern. 0 and None match everything."""

    sender: int = 0
    to: int = 0
    kind: type[m.Message] | None = None
    slot: int = 0

    def matches(self, sender, to, message):
        if self.sender not in (0, sender) or self.to not in (0, to):
            return False
        if self.kind is not None and type(message) is not self.kind:
            return False
        if not self.slot:
            return True
        slots = message.slots if isinstance(message, m.Accepted) else (getattr(message, "slot", 0),)
        return self.slot in slots


def parse_ballot(text):
    round_, _, node = text.partition(".")
    return Ballot(int(round_), int(node))


def parse_patterns(text):
    """Parses alternatives separated by commas. Raises ScriptError."""
    return [_parse(part.split()) for part in text.split(",")]


def _parse(words):
    pattern = Pattern()
    rest = iter(words)
    for word in rest:
        link = LINK.fullmatch(word)
        if link is not None:
            pattern.sender, pattern.to = (0 if end == "*" else int(end) for end in link.groups())
        elif word in KINDS:
            pattern.kind = KINDS[word]
        elif word == "slot":
            pattern.slot = int(next(rest))
        else:
            raise ScriptError(f"{word!r} is neither a kind of message nor a link such as 1->2")
    return pattern


def meant(patterns, sender, to, message):
    return any(p.matches(sender, to, message) for p in patterns)
