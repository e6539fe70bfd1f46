"""Formats commands and results for error messages."""

import sys

from paxos_rsm.machines.user_code.states.compare import where_different
from paxos_rsm.services.messages.text import call_text, result_text

SHOWN_MAX = 120
"""Maximum characters of one value in a message."""


def short(data: object, result_of: bytes = b"", size: int = SHOWN_MAX) -> str:
    """Returns ``data`` as a Python literal of at most ``size`` characters.

    The call of a service is decoded and shown as text. So is its result, if ``result_of`` is the call.
    """
    if type(data) is not bytes:
        text = repr(data)
    elif result_of:
        text = result_text(result_of, data)
    else:
        text = call_text(data)
    if len(text) <= size:
        return text
    return f"{text[: size - 1]}…"


def short_pair(one: object, other: object, result_of: bytes) -> list[str]:
    """Like :func:`short`, for two results that differ. Long results are cut to the part around the first difference."""
    texts = [short(each, result_of, sys.maxsize) for each in (one, other)]
    if texts[0] == texts[1]:
        # The text of a failed call omits its trailers, so only the bytes show the difference.
        texts = [repr(one), repr(other)]
    return where_different(texts, SHOWN_MAX)
