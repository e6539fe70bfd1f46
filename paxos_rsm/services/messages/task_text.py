"""Shows the commands of tasks, Start and Finish, as text."""

from contextlib import suppress
from uuid import UUID

from paxos_rsm.services.messages.calls import FINISH_TASK, START_TASKS, decode_call, response_of
from paxos_rsm.util.printable import printable
from paxos_rsm.util.protobuf import DECODE_ERRORS
from paxos_rsm.v1.servicer_pb2 import TaskAttempts, TaskOutcome, TaskStart

UUID_BYTES = 16


def task_request_in(command: bytes) -> TaskStart | TaskOutcome | None:
    """Returns None unless the command is a valid Start or Finish."""
    call = decode_call(command)
    with suppress(*DECODE_ERRORS):
        if call.path == START_TASKS:
            return TaskStart.FromString(call.request)
        if call.path == FINISH_TASK:
            return TaskOutcome.FromString(call.request)
    return None


def task_request_text(request: TaskStart | TaskOutcome) -> str:
    if isinstance(request, TaskStart):
        return printable(f"start task {request.task} (at most {request.count})")
    text = f"finish task {request.task}, call {_id_text(request.id)}: {outcome_text(request)}"
    if request.calls:
        text += f", and schedules {', '.join(map(scheduled_call_text, request.calls))}"
    return printable(text)


def task_result_text(request: TaskStart | TaskOutcome, result: bytes) -> str:
    """Raises StatusError if the command was refused."""
    response = response_of(result)
    if isinstance(request, TaskOutcome):
        return "ignored, because no call awaits it" if response else "counted"
    attempts = TaskAttempts.FromString(response).attempts
    texts = [
        f"call {_id_text(each.id)}: attempt {each.number} begins {json_as_text(each.values)}"
        for each in attempts
    ]
    return printable("; ".join(texts)) or "no call is due"


def _id_text(call_id: bytes) -> str:
    """Writes it as ``call.id`` and the server's log have it."""
    return str(UUID(bytes=call_id)) if len(call_id) == UUID_BYTES else call_id.hex()


def outcome_text(outcome: TaskOutcome, error: str = "") -> str:
    """It has none of the user's values, unless ``error`` replaces the name of the exception's class."""
    if not outcome.error:
        return f"attempt {outcome.attempt} done"
    return f"attempt {outcome.attempt} {failure_text(error or outcome.error, outcome.retry_ms)}"


def failure_text(error: str, retry_ms: int) -> str:
    return f"failed with {error}, next try in {seconds_text(retry_ms)}"


def scheduled_call_text(call: TaskOutcome.Call) -> str:
    text = f"{call.method} {json_as_text(call.args)}"
    if call.after_ms:
        text += f" in {seconds_text(call.after_ms)}"
    if call.at_ms:
        text += f" not before time_ms {call.at_ms}"
    return text


def seconds_text(duration_ms: int) -> str:
    return f"{duration_ms / 1000:.12g} s"


def json_as_text(values: bytes) -> str:
    return values.decode(errors="backslashreplace")
