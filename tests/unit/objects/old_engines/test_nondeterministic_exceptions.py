"""A signal handler or a lack of memory never becomes the result of a command."""

import contextlib
import os
import pkgutil
import signal
import sys
import threading
from functools import partial

import pytest

from paxos_rsm import objects
from paxos_rsm.errors import CommandFailed, MachineFailed
from paxos_rsm.objects import Packing, Replicated, command, query
from paxos_rsm.objects.machine.replay.nondeterministic_exceptions import OURS, catches_accidents
from paxos_rsm.objects.state.stack import is_on_dedicated_stack
from tests.unit.objects.places import call, handling, interrupt, lenient, strict

RUNS = []


def interrupt_once():
    if not is_on_dedicated_stack():
        interrupt()


class Till(Replicated):
    total: int = 0

    @command(raises=OSError)
    def add(self) -> None:
        self.total += 1
        interrupt_once()

    @command
    def add_carefully(self) -> None:
        try:
            interrupt_once()
            self.total += 1
        except BaseException:
            self.total = -1

    @command
    def parse(self, text: str) -> int:
        RUNS.append(threading.get_ident())
        try:
            return int(text)
        except Exception:
            return -1

    def _receipt(self):
        try:
            yield
        finally:
            self.total += 1

    @command
    def drop_receipt(self, is_exit: bool) -> int:
        receipt = self._receipt()
        next(receipt)
        with contextlib.suppress(BaseException):
            raise SystemExit if is_exit else ValueError
        if not is_exit:
            del receipt
        return self.total

    @command
    def stay(self) -> str:
        with contextlib.suppress(SystemExit):
            sys.exit()
        return "stays"

    @command
    def leave(self) -> None:
        self.total += 1
        sys.exit()

    @command
    def allocate(self) -> None:
        try:
            raise MemoryError
        except Exception:
            self.total = -1

    @command
    def allocate_when_repeated(self) -> None:
        try:
            raise MemoryError if is_on_dedicated_stack() else RecursionError
        except Exception:
            self.total = -1

    @command(raises=KeyError)
    def look_up(self) -> None:
        {}["key"]

    @query
    def read(self) -> None:
        interrupt_once()


def leave(_number, _frame):
    """A signal handler that exits the process."""
    sys.exit(3)


def leave_without_arguments(number, frame):
    """A signal handler that exits after deleting the arguments by which handlers are recognized."""
    del number, frame
    sys.exit(3)


def time_out(*_):
    """A signal handler that raises an ordinary exception."""
    raise TimeoutError


@pytest.mark.parametrize("machine_of", [strict, lenient])
@pytest.mark.parametrize("method", ["add", "read"])
@pytest.mark.parametrize(
    ("handler", "raised"),
    [
        (leave, SystemExit),
        (leave_without_arguments, SystemExit),
        (signal.default_int_handler, KeyboardInterrupt),
        (time_out, MachineFailed),
        (partial(time_out, "bound"), MachineFailed),
    ],
)
def test_the_exception_of_a_signal_handler_propagates_instead_of_becoming_a_result(
    machine_of, method, handler, raised
):
    """Both methods send a signal to their own process."""
    machine = machine_of(Till)
    if method == "read" and raised is MachineFailed:
        raised = CommandFailed  # a query changes nothing, so servers cannot differ
    with handling(handler), pytest.raises(raised):
        call(machine, method)


@pytest.mark.parametrize(("handler", "raised"), [(leave, SystemExit), (time_out, MachineFailed)])
def test_a_command_cannot_catch_the_exception_of_a_signal_handler(handler, raised):
    machine = strict(Till)
    with handling(handler), pytest.raises(raised):
        call(machine, "add_carefully")
    assert machine.object.total == 0


def test_a_command_that_catches_its_own_exception_runs_once_in_the_calling_thread():
    RUNS.clear()
    assert call(strict(Till), "parse", "many") == -1
    assert [threading.get_ident()] == RUNS


def test_a_signal_handler_may_catch_its_own_exception():
    def reload(_number, _frame):
        with contextlib.suppress(ValueError):
            int("many")

    machine = strict(Till)
    with handling(reload):
        call(machine, "add_carefully")
    assert machine.object.total == 1


def test_a_caught_exception_delays_no_finalizer():
    """The command drops a generator, whose ``finally`` block must add 1 before the command returns."""
    assert call(strict(Till), "drop_receipt", False) == 1


def test_an_undone_attempt_leaves_no_finalizer_to_the_next_command():
    """Each call adds 1 when its generator is finalized. The first call runs twice, because it catches SystemExit."""
    machine = strict(Till)
    call(machine, "drop_receipt", True)
    assert call(machine, "drop_receipt", False) == 2


def test_a_command_may_catch_its_own_exit():
    assert call(strict(Till), "stay") == "stays"


def test_a_command_that_exits_by_itself_only_fails():
    machine = strict(Till)
    with pytest.raises(CommandFailed, match="raised SystemExit"):
        call(machine, "leave")
    assert machine.object.total == 0


@pytest.mark.parametrize("name", ["allocate", "allocate_when_repeated"])
def test_a_lack_of_memory_stops_the_server_even_if_the_command_catches_it(name):
    machine = strict(Till)
    with pytest.raises(MemoryError):
        call(machine, name)
    assert machine.object.total == 0


def test_a_command_raises_normally_while_the_application_handles_a_signals_exception():
    with handling(leave):
        try:
            interrupt()
        except SystemExit:
            with pytest.raises(KeyError):
                call(strict(Till), "look_up")


def test_a_signal_handlers_exit_during_packing_propagates():
    class Packed(Replicated):
        total: int = 0
        packing = Packing(lambda part: interrupt() or part, bytes)

    with handling(leave), pytest.raises(SystemExit):
        list(strict(Packed).snapshot())


HARMLESS = [
    "pass",
    "return sum(each for each in x)",
    "try: x()\nexcept (KeyError, ValueError): pass",
    "try: x()\nexcept Exception:\n    print()\n    raise",
    "try: x()\nfinally: print()",
    "with contextlib.suppress(KeyError): x()",
]
CATCHING = [
    "try: x()\nexcept: pass",
    "try: x()\nexcept (KeyError, RuntimeError): pass",
    "try: x()\nexcept os.error: pass",
    "try: x()\nexcept x: pass",
    "try: x()\nexcept Exception:\n    if x: return\n    raise",
    "with contextlib.suppress(Exception): x()",
]


def function_of(body, path=None):
    """Compiles a function with this body. Its source is available only if it is written to ``path``."""
    source = "def function(x):\n    " + body.replace("\n", "\n    ") + "\n"
    if path is not None:
        path.write_text(source)
    names = {"os": os, "contextlib": contextlib}
    exec(compile(source, str(path or "<none>"), "exec"), names)
    return names["function"]


def test_only_except_clauses_that_may_hide_a_nondeterministic_error_are_flagged(tmp_path):
    bodies = [*HARMLESS, *CATCHING]
    found = [
        body for at, body in enumerate(bodies) if catches_accidents(function_of(body, tmp_path / f"{at}.py"))
    ]
    assert found == CATCHING


def test_without_source_every_except_clause_is_flagged():
    assert [catches_accidents(function_of(body)) for body in HARMLESS[:3]] == [False, False, True]


def test_every_package_of_objects_counts_as_ours():
    """An exception from a package that is missing there would count as a possible signal handler's."""
    found = pkgutil.walk_packages(objects.__path__, f"{objects.__name__}.")
    packages = {objects.__name__, *(each.name for each in found if each.ispkg)}
    assert packages - OURS == {"paxos_rsm.objects.hosting"}  # the server's side, which no command calls
