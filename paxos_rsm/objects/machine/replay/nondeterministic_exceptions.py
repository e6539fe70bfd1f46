"""Tells a command's own exceptions from accidents: those that only this server gets, because of its process."""

import ast
import builtins
import sys
from collections.abc import Callable, Iterator
from inspect import CO_VARARGS
from itertools import pairwise
from opcode import opmap
from types import FrameType, FunctionType
from typing import Any

from paxos_rsm.errors import MachineFailed
from paxos_rsm.objects.machine.replay.syntax import node_of
from paxos_rsm.objects.state.source_code import with_inner
from paxos_rsm.objects.state.stack import is_on_dedicated_stack

CONCERNS_SERVER = (MemoryError, KeyboardInterrupt)
"""Exceptions that other servers do not get from the same call. The server must stop."""
ACCIDENTS = (*CONCERNS_SERVER, RecursionError, SystemExit, TimeoutError)
"""Exceptions that come from the stack, the memory, or the usual signal handlers."""
OURS = frozenset(
    [
        "paxos_rsm.machines",
        *(
            f"paxos_rsm.objects{part}"
            for part in ("", ".codec", ".machine", ".machine.replay", ".old_encoding", ".state")
        ),
    ]
)
"""Packages without signal handlers."""


def is_plain(error: BaseException, method: Callable[..., Any]) -> bool:
    """Whether an exception is surely no accident, because a method or its state has raised it. A quick test."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    return (
        trace is not None
        and (trace.tb_frame.f_code is method.__code__ or trace.tb_frame.f_globals.get("__package__") in OURS)
        and error.__context__ is None
        and isinstance(error, Exception)
        and not isinstance(error, ACCIDENTS)
    )


def fatal_in(error: BaseException, running: FrameType | None = None) -> BaseException | None:
    """Returns what stops this server, if a lack of memory or a signal handler has caused an exception of a command.

    Call it after the ``except`` block. ``running`` is a frame that the exception has not left yet. If that is a signal
    handler, it may still catch the exception. Its variables are not read, because Python before 3.13 would keep a copy,
    which delays their finalizers.
    """
    for each in _chain(error):
        if isinstance(each, CONCERNS_SERVER):
            return each
        trace = each.__traceback__
        while trace is not None:
            frame, trace = trace.tb_frame, trace.tb_next
            is_ours = frame.f_globals.get("__package__") in OURS
            if not is_ours and frame is not running and _is_signal_handler(frame):
                return _interruption(each)
    return None


def _interruption(error: BaseException) -> BaseException:
    """Returns what stops this server after an exception of a signal handler. The application gets its SystemExit."""
    if not isinstance(error, Exception):
        return error
    failed = MachineFailed(
        f"a signal handler of this program raised {type(error).__name__} in a method of a replicated object. No "
        "command is lost. If the server has stopped, start it again. To prevent this, use loop.add_signal_handler"
    )
    failed.__cause__ = error
    return failed


def may_be_accident(error: BaseException) -> bool:
    """Whether only a repetition on another stack shows if every server gets an exception. See :func:`fatal_in`."""
    return any(isinstance(each, RecursionError) or not isinstance(each, Exception) for each in _chain(error))


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yields an exception and those that led to it, except one that the application was handling before the call."""
    outer = sys.exception()
    while error is not None and error is not outer:
        yield error
        error = error.__context__


def _is_signal_handler(frame: FrameType) -> bool:
    """Whether a function was called with a number and the frame that it has interrupted."""
    code, variables = frame.f_code, frame.f_locals
    values = [variables.get(name) for name in code.co_varnames[: code.co_argcount]]
    if code.co_flags & CO_VARARGS:
        more = variables.get(code.co_varnames[code.co_argcount + code.co_kwonlyargcount])
        values += more if type(more) is tuple else ()
    return any(
        type(number) is int and isinstance(given, FrameType) and given is frame.f_back
        for number, given in pairwise(values)
    )


def noticing(run: Callable[[Any, bytes], bytes], *, has_caches: bool) -> Callable[..., bytes]:
    """Returns what executes a command in place, and notices the accidents that the command catches.

    It raises such an accident if it is fatal. Otherwise it returns an empty answer, which asks for a repetition.
    Before the strict rules, a class with caches gets no first attempt, because its repetition would find them filled.
    """
    accidents: list[BaseException] = []

    def on_event(frame: FrameType, event: str, argument: Any) -> Any:
        if event == "call":
            if not frame.f_code.co_exceptiontable or frame.f_globals.get("__package__") in OURS:
                return None
            frame.f_trace_lines = False
        elif event == "exception" and argument[0] is not GeneratorExit:
            error = argument[1].with_traceback(argument[2])
            if fatal_in(error, frame) or may_be_accident(error):
                accidents.append(error)
        return on_event

    def run_traced(replicated: Any, data: bytes) -> bytes:
        if is_on_dedicated_stack():
            return run(replicated, data)
        if has_caches and not vars(replicated)["_journal"].is_strict:
            return b""
        before = sys.gettrace()
        try:
            sys.settrace(on_event)
            answer = run(replicated, data)
            # Python ends the tracing if an accident hits the trace function.
            if not accidents and sys.gettrace() is on_event:
                return answer
        except BaseException as error:
            if sys.gettrace() is on_event and all(each is error for each in accidents):
                raise
            accidents.append(error)
        finally:
            sys.settrace(before)
            fatal = next(filter(fatal_in, accidents), None)
            accidents.clear()  # or finalizers of their frames' variables would run in the next command
        if fatal:
            raise fatal
        return b""

    return run_traced


def sets_recursion_limit(function: FunctionType) -> bool:
    """Whether a function may give itself more room than commands have on other servers."""
    return any("setrecursionlimit" in code.co_names for code in with_inner(function.__code__))


def catches_accidents(function: FunctionType) -> bool:
    """Whether a function may catch an accident, so that its caller would not notice it."""
    codes = with_inner(function.__code__)
    names = {name for code in codes for name in code.co_names}
    if function.__name__ == "__exit__":
        return True
    if "suppress" in names and any(_covers_accident(_named(function, name)) for name in names):
        return True
    if not any(code.co_exceptiontable for code in codes):
        return False
    if (node := node_of(function)) is None:
        return _has_handler(function)
    for each in ast.walk(node):
        if isinstance(each, ast.ExceptHandler) and not _raises_again(each):
            if each.type is None or _covers_accident(value_of(function, each.type)):
                return True
        elif any(isinstance(last, ast.Return) for last in getattr(each, "finalbody", ())):
            return True
    return False


def _has_handler(function: FunctionType) -> bool:
    """Whether compiled code has a ``try`` or ``with``. Generators and comprehensions have exception tables, too."""
    return any(opmap["PUSH_EXC_INFO"] in code.co_code[::2] for code in with_inner(function.__code__))


def _raises_again(handler: ast.ExceptHandler) -> bool:
    match handler.body:
        case [*before, ast.Raise(exc=None)]:
            return all(isinstance(each, ast.Expr | ast.Assign) for each in before)
    return False


def value_of(function: FunctionType, node: ast.expr) -> Any:
    """Returns what an expression stands for. BaseException stands for what the source does not show."""
    match node:
        case ast.Tuple(elts=parts):
            return tuple(value_of(function, each) for each in parts)
        case ast.Name(id=name):
            found = _named(function, name)
            return BaseException if found is None else found
        case ast.Attribute(value=owner, attr=name):
            return getattr(value_of(function, owner), name, BaseException)
    return BaseException


def _named(function: FunctionType, name: str) -> Any:
    return function.__globals__.get(name, getattr(builtins, name, None))


def _covers_accident(caught: Any) -> bool:
    if isinstance(caught, tuple):
        return any(map(_covers_accident, caught))
    return isinstance(caught, type) and any(caught in each.__mro__[:-1] for each in ACCIDENTS)
