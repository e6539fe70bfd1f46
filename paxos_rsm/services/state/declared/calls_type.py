"""The type of a method's pending calls, as a shape has it.

::

    task(id: str, url: str, urgent?: bool)        a parameter with a default has a question mark
    scheduled() every 60000 ms
    scheduled() every 30 2 * * * Europe/Berlin

The calls are an attribute of the state, with the method's name. A dump omits it while there are none.
"""

from collections.abc import Collection, Sequence

from paxos_rsm.services.state.declared.shape import SERVICE, Shape

SCHEDULED = "scheduled"
TASK = "task"


def calls_type(
    kind: str, parameters: Sequence[tuple[str, str]], required: Collection[str], every: str
) -> str:
    """``parameters`` are names with their types."""
    texts = [f"{name}: {text}" if name in required else f"{name}?: {text}" for name, text in parameters]
    signature = f"{kind}({', '.join(texts)})"
    return f"{signature} every {every}" if every else signature


def methods_in(shape: Shape, kinds: Collection[str] = (SCHEDULED, TASK)) -> list[str]:
    """Returns the names of the attributes that hold pending calls."""
    beginnings = tuple(f"{kind}(" for kind in kinds)
    return [name for name, text in shape.get(SERVICE, {}).items() if text.startswith(beginnings)]


def without_every(text: str) -> str:
    signature, separator, _ = text.partition(") every ")
    return f"{signature})" if separator else text
