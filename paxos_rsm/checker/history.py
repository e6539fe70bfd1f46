"""Histories of client operations with their answers and times, stored as JSON lines.

A history is a list of operations, in any order, with times in milliseconds or ticks of one monotonic clock. Each has an
outcome:

``ok``
    The operation took effect at one moment between its call and its return.
``fail``
    The operation certainly did not take effect. Checks leave it out, so an answer that shows its effect is a violation.
``unknown``
    After a timeout or a broken connection. The operation may take effect at any time after its call, or never. Its
    return time, if it has one, only says when the client stopped waiting.

The file has one JSON object per line::

    {"process": 3, "op": "put", "key": "k1", "input": "a", "output": null,
     "call": 12.5, "return": 13.25, "status": "ok"}

Bytes are written as text if they are valid UTF-8, and otherwise as ``{"base64": "/wA="}``. Different values stay
different, unless a history has both the text "a" and the bytes ``b"a"``. Arrays are read as tuples, so that values can
be part of a hashable state.
"""

import base64
import binascii
import json
import math
import os
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, Literal, get_args

from paxos_rsm.errors import HistoryError
from paxos_rsm.util.text_files import NotPlainText, read_text

Status = Literal["ok", "fail", "unknown"]

FIELDS = ("process", "op", "key", "input", "output", "call", "return", "status")
REQUIRED = ("process", "op", "call", "status")


@dataclass(slots=True)
class Operation:
    """One operation by one client. If its status is ``ok``, it has a return time at or after its call time."""

    process: int | str
    """The caller, such as a client or a thread. Operations of the same process may overlap."""
    op: str
    """Name of the operation in the model, such as read, write, put or acquire."""
    key: Any = None
    """The part of the state that the operation uses. Different keys are independent."""
    input: Any = None
    output: Any = None
    """The answer. Only valid if the status is ok."""
    call: float = 0.0
    return_: float | None = None
    """``return`` in JSON. None if the operation never returned."""
    status: Status = "ok"


@dataclass(slots=True)
class Recorder:
    """Records a history during a run: :meth:`call`, followed by :meth:`ok`, :meth:`fail` or :meth:`unknown`.

    Until then the outcome is recorded as unknown, which is also correct if the recording process dies. ``clock``
    returns monotonic milliseconds or ticks. Record the call *before* sending the request and the return *after*
    receiving the answer. An interval that is too long can only hide a violation, but one that is too short can report a
    false one.
    """

    clock: Callable[[], float]
    operations: list[Operation] = field(default_factory=list)

    def call(self, process: int | str, op: str, key: Any = None, input: Any = None) -> Operation:
        """Records a call at the current time."""
        operation = Operation(process, op, key, input, None, self.clock(), None, "unknown")
        self.operations.append(operation)
        return operation

    def ok(self, operation: Operation, output: Any = None) -> None:
        """Records that the operation has returned ``output``."""
        operation.output = output
        operation.return_ = self.clock()
        operation.status = "ok"

    def fail(self, operation: Operation) -> None:
        """Records that the operation has certainly not taken effect."""
        operation.return_ = self.clock()
        operation.status = "fail"

    def unknown(self, operation: Operation) -> None:
        """Records that the client gave up. The operation may still take effect."""
        operation.status = "unknown"


def freeze(value: Any) -> Hashable:
    """Converts ``value`` to a hashable one for states and tokens. Different values stay different."""
    if isinstance(value, list | tuple):
        return tuple([freeze(each) for each in value])
    if isinstance(value, dict):
        return ("{}", frozenset((key, freeze(each)) for key, each in value.items()))
    if isinstance(value, set | frozenset):
        return frozenset(freeze(each) for each in value)
    if isinstance(value, bytearray):
        return bytes(value)
    return value  # type: ignore[no-any-return]


def named(operation: Operation) -> str:
    where = "" if operation.key is None else f" of {operation.key!r}"
    return f"{operation.op}{where} by process {operation.process}, called at {operation.call:g}"


def validate(operation: Operation, where: str = "") -> None:
    """Raises HistoryError if the operation is inconsistent. ``where`` names it in the message."""
    call, return_ = operation.call, operation.return_
    problem = ""
    if operation.status not in get_args(Status):
        problem = f"the status is {operation.status!r}: it must be ok, fail or unknown"
    elif not _is_time(call):
        problem = f"the call is {short(call)}: give the time as a finite number"
    elif return_ is None:
        if operation.status == "ok":
            problem = "the status is ok, but there is no return time: add it, or set the status to unknown"
    elif not _is_time(return_):
        problem = f"the return is {short(return_)}: give the time as a finite number, or null"
    elif return_ < call:
        problem = (
            f"it returned at {return_}, before its call at {call}: take both times from one monotonic clock"
        )
    if problem:
        name = f"{operation.op} on {operation.key!r} by process {operation.process}"
        raise HistoryError(f"{where or name}: {problem}")


def _is_time(value: object) -> bool:
    if isinstance(value, bool) or not isinstance(value, int | float):
        return False
    try:
        return math.isfinite(value)
    except OverflowError:  # an integer that is too large for a float
        return False


def short(value: Any, length_max: int = 60) -> str:
    text = str(value) if isinstance(value, int | float) or value is None else repr(value)
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def operation_to_json(operation: Operation) -> dict[str, Any]:
    """Converts an operation to a JSON object. Raises HistoryError if it is invalid or cannot be converted."""
    validate(operation)
    return {
        "process": operation.process,
        "op": operation.op,
        "key": _encode(operation.key),
        "input": _encode(operation.input),
        "output": _encode(operation.output),
        "call": operation.call,
        "return": operation.return_,
        "status": operation.status,
    }


def _encode(value: Any) -> Any:
    """Converts a value for JSON. Bytes become text, or ``{"base64": ...}`` if they are not UTF-8."""
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, bytes | bytearray | memoryview):
        data = bytes(value)
        try:
            return data.decode("utf-8")
        except UnicodeDecodeError:
            return {"base64": base64.b64encode(data).decode("ascii")}
    if isinstance(value, list | tuple):
        return [_encode(each) for each in value]
    if isinstance(value, dict):
        if list(value) == ["base64"]:
            raise HistoryError(
                f"{value!r}: an object with base64 as its only member is reserved for bytes: rename the member"
            )
        named = {(each.decode() if isinstance(each, bytes) else each): _encode(value[each]) for each in value}
        if all(isinstance(each, str) for each in named) and len(named) == len(value):
            return named
        raise HistoryError(f"{value!r}: the names of an object's members must be text, and all different")
    raise HistoryError(
        f"{value!r} is a {type(value).__name__}, which JSON does not have: use text, bytes, numbers, lists, dicts"
    )


def operation_from_json(document: Any, where: str = "operation") -> Operation:
    """Converts a JSON object to an operation. Raises HistoryError with a message that starts with ``where``."""
    if not isinstance(document, dict):
        raise HistoryError(f"{where}: not a JSON object: write one operation per line, as {{...}}")
    for name in REQUIRED:
        if name not in document:
            raise HistoryError(f"{where}: {name!r} is missing: every operation needs {', '.join(REQUIRED)}")
    unexpected = [name for name in document if name not in FIELDS]
    if unexpected:
        raise HistoryError(f"{where}: unknown member {unexpected[0]!r}: the members are {', '.join(FIELDS)}")
    process, op = document["process"], document["op"]
    if isinstance(process, bool) or not isinstance(process, int | str):
        raise HistoryError(f"{where}: the process is {process!r}: it must be a number or text")
    if not isinstance(op, str) or not op:
        raise HistoryError(f"{where}: the op is {op!r}: it must be the name of an operation")
    try:
        key, op_input, output = (_decode(document.get(name)) for name in ("key", "input", "output"))
    except (binascii.Error, ValueError) as error:
        raise HistoryError(
            f"{where}: invalid base64 ({error}): write bytes as text or as standard base64"
        ) from None
    call, return_, status = document["call"], document.get("return"), document["status"]
    operation = Operation(process, op, key, op_input, output, call, return_, status)
    validate(operation, where)
    return operation


def _decode(value: Any) -> Any:
    if isinstance(value, list):
        return tuple([_decode(each) for each in value])
    if isinstance(value, dict):
        if len(value) == 1 and isinstance(value.get("base64"), str):
            return base64.b64decode(value["base64"], validate=True)
        return {name: _decode(each) for name, each in value.items()}
    return value


def read_history(source: str | os.PathLike[str] | Iterable[str]) -> list[Operation]:
    """Reads the operations of a file, given its path, or of an iterable of lines.

    Raises HistoryError if a line is invalid or the file is not UTF-8, and OSError if the file cannot be read.
    """
    if isinstance(source, str | os.PathLike):
        try:
            text = read_text(source)
        except NotPlainText as error:
            raise HistoryError(f"{os.fspath(source)}: {error}") from None
        return list(_operations(text.split("\n"), os.fspath(source)))
    return list(_operations(source, ""))


def _operations(lines: Iterable[str], name: str) -> Iterator[Operation]:
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        where = f"{name}, line {number}" if name else f"line {number}"
        try:
            document = json.loads(line)
        except (ValueError, RecursionError) as error:
            reason = str(error) if isinstance(error, ValueError) else "nested too deep"
            raise HistoryError(f"{where}: not JSON ({reason}): write one JSON object per line") from None
        yield operation_from_json(document, where)


def write_history(history: Iterable[Operation], target: str | os.PathLike[str]) -> int:
    """Writes operations as JSON lines to the file ``target``, replacing it. Returns how many.

    Raises HistoryError if an operation cannot be converted, in which case the earlier ones have been written. Raises
    OSError if the file cannot be written.
    """
    count = 0
    dumps = json.JSONEncoder(separators=(",", ":"), allow_nan=False).encode
    with open(target, "w", encoding="utf-8") as file:
        for operation in history:
            try:
                line = dumps(operation_to_json(operation))
            except ValueError as error:  # JSON has no NaN and no infinity
                raise HistoryError(f"operation {count + 1}: {error}: use finite numbers") from None
            file.write(line + "\n")
            count += 1
    return count
