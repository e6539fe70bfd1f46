"""Shows calls and results in protobuf's text format, on one line and escaped, for ``replay`` and ``simulate``."""

from google.protobuf.message import Message
from google.protobuf.text_format import MessageToString

from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.messages.calls import (
    NO_ANSWER,
    decode_call,
    decode_result,
    response_of,
)
from paxos_rsm.services.messages.edits import EDIT_STATE, edit_text
from paxos_rsm.services.messages.schema import find_method
from paxos_rsm.services.messages.task_text import task_request_in, task_request_text, task_result_text
from paxos_rsm.util.printable import printable
from paxos_rsm.util.protobuf import DECODE_ERRORS

UNPRINTABLE = (KeyError, TypeError, *DECODE_ERRORS)
"""The errors after which raw bytes are shown: an unknown method, keys that protobuf cannot sort, and malformed bytes.

The keys cannot be sorted if a map of proto2 has one with invalid UTF-8, which is bytes among strings.
"""


def call_text(command: bytes) -> str:
    """Returns ``bank.Bank/Deposit {name: "ann"}``, or a bytes literal if this is no valid call of an imported proto."""
    if (request := task_request_in(command)) is not None:
        return task_request_text(request)
    call = decode_call(command)
    if call.path == EDIT_STATE:
        return edit_text(call)
    try:
        method = find_method(call.path)
        text = f"{method.path[1:]} {_message_text(method.request_type, call.request)}"
    except UNPRINTABLE:
        return repr(command)
    metadata = {each.key: each.value.decode(errors="backslashreplace") for each in call.metadata}
    return f"{text} {metadata!r}" if metadata else text


def result_text(command: bytes, result: bytes) -> str:
    """Like :func:`call_text`, for the response or the status of that call."""
    try:
        if (request := task_request_in(command)) is not None:
            return task_result_text(request, result)
        if decode_call(command).path == EDIT_STATE:
            return printable(response_of(result).decode(errors="backslashreplace")) or "edited"
        response_type = find_method(decode_call(command).path).response_type
        page = decode_result(result)
        if page.streamed or page.next_query:
            responses = [_message_text(response_type, each) for each in page.streamed]
            return f"[{' '.join(responses)}]"
        if result == NO_ANSWER:
            return "no answer yet"
        return _message_text(response_type, response_of(result))
    except StatusError as error:
        return f"{error.code.name} {error.details!r}"
    except UNPRINTABLE:
        return repr(result)


def _message_text(message_type: type[Message], data: bytes) -> str:
    text = MessageToString(message_type.FromString(data), as_one_line=True, as_utf8=False)
    return "{" + text + "}"
