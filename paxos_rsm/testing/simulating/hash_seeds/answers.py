"""Records how a machine answers commands, in a form that processes can exchange and compare."""

from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import TypeAlias

from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.user_code.states.compare import where_different
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.dump_record import dump_to_compare
from paxos_rsm.testing.simulating.contract.expiry import expire_all
from paxos_rsm.testing.simulating.contract.guarded import with_notice
from paxos_rsm.testing.simulating.contract.member_stand_in import MemberStandIn
from paxos_rsm.testing.value_text import SHOWN_MAX, short

Answer: TypeAlias = list[str]
"""A JSON row for one command: the result as text, the hash of the result, and the machine's digest afterwards."""
ANSWER_TEXT_MAX = 5_000
"""Maximum characters of the text. It is only shown, and never compared."""


def make_answer(result: bytes, digest: bytes, command: bytes = b"") -> Answer:
    text = short(result, command, ANSWER_TEXT_MAX)
    result_hash = blake2b(result, digest_size=16).hexdigest()
    return [text, result_hash, digest.hex()]


def answers_of(make: Callable[[], StateMachine], commands: Sequence[LoggedCommand]) -> list[Answer]:
    """Applies the commands to a new machine, and returns the answers. An exception becomes the last answer."""
    return _apply_all(with_notice(make()), commands)


def dump_after(
    make: Callable[[], StateMachine], commands: Sequence[LoggedCommand], count: int
) -> bytes | None:
    """Returns the dump behind the digest that :func:`answers_of` gives after the first ``count`` of the commands."""
    machine = with_notice(make())
    _apply_all(machine, commands, count)
    return dump_to_compare(machine)


def _apply_all(
    machine: StateMachine, commands: Sequence[LoggedCommand], count: int | None = None
) -> list[Answer]:
    """All timers expire before the digest of the last command is taken, so that digest covers the timeouts too."""
    answers: list[Answer] = []
    for command in commands[:count]:
        try:
            result = machine.apply(command.data, command.at)
            if command is commands[-1] and interfaces_of(machine).timed is not None:
                expire_all([MemberStandIn(machine)], command.at)
            answers.append(make_answer(result, machine.digest(), command.data))
        except Exception as error:
            answers.append([f"{type(error).__name__}: {error}", "raised", ""])
            break
    return answers


def first_difference(one: Sequence[Answer], other: Sequence[Answer]) -> int | None:
    """Returns the index of the first command whose result or digest differs or is missing, or None."""
    for index, (answer, other_answer) in enumerate(zip(one, other, strict=False)):
        if _without_text(answer) != _without_text(other_answer):
            return index
    if len(one) != len(other):
        return min(len(one), len(other))
    return None


def _without_text(answer: Answer) -> list[str]:
    return answer[1:]


def describe_difference(command: LoggedCommand, one: Answer, other: Answer) -> str:
    """Says how two processes have answered a command differently."""
    text, result_hash, digest = one
    other_text, other_result_hash, other_digest = other
    shown, other_shown = where_different([text, other_text], SHOWN_MAX)
    answered = f"{short(command.data)} was answered {shown}"
    if result_hash != other_result_hash:
        return f"{answered} and {other_shown}"
    return f"{answered} by both, but then their digests were {digest} and {other_digest}"
