"""Runs commands so that every server gets the same result, and checks that the class still gives the logged ones.

A call first runs in place. If its outcome may be an accident (``nondeterministic_exceptions.py``), its changes are
undone, and it is repeated on another stack. The *strict rules* change results, so they begin through the log: fixed
limits for the depth of calls and values, and empty caches for each command. Earlier commands have Python's limits.
"""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from copy import copy
from decimal import Context
from sys import getrecursionlimit
from typing import Any
from zlib import crc32

from paxos_rsm.errors import InvalidArgument, MachineFailed
from paxos_rsm.objects.definition import Definition
from paxos_rsm.objects.machine.caches import Caches
from paxos_rsm.objects.machine.calls import WITHOUT_VALUES, MethodCalls
from paxos_rsm.objects.machine.forms import FIRST_VERSION, Form
from paxos_rsm.objects.machine.replay.depth import USUAL, counted
from paxos_rsm.objects.machine.replay.determinism import leave_out_differences
from paxos_rsm.objects.machine.replay.forms import OwnForm, own_form
from paxos_rsm.objects.machine.replay.narrowed import NarrowedMethod
from paxos_rsm.objects.machine.replay.nondeterministic_exceptions import (
    CONCERNS_SERVER,
    fatal_in,
    is_plain,
    may_be_accident,
    noticing,
)
from paxos_rsm.objects.machine.replay.used_code import memoized_in, sets_attributes, used_code
from paxos_rsm.objects.methods import Method
from paxos_rsm.objects.old_encoding.old_call_encoding import old_method
from paxos_rsm.objects.state.editions import Edition
from paxos_rsm.objects.state.journal import READ_ONLY, Journal
from paxos_rsm.objects.state.stack import CALLS_MAX, LARGE_STACK

REMEDY = (
    "Its log or snapshot is from paxos_rsm 0.2.0 or earlier. First upgrade all servers with the class that they had, "
    "and change the class afterwards (docs/operate/members.md#upgrade)"
)


def earlier_form(definition: Definition, edition: Edition) -> OwnForm:
    """Returns the form that a release up to 0.2.0 has for a class."""
    leave_out_differences(definition)
    return own_form(definition, edition)


def checked_form(definition: Definition, form: Form | None, *, accepts_changes: bool) -> OwnForm:
    """Returns the form of a class in the edition of ``form``. Raises MachineFailed if the class cannot replay it."""
    try:
        own = earlier_form(definition, Edition(form.edition) if form else Edition.FIRST)
    except InvalidArgument as error:
        raise MachineFailed(f"{error}. {REMEDY}") from None
    wrong = f"{definition.name} has mutable records" if definition.has_records else ""
    if form is not None and not accepts_changes:
        wrong = own.problems(form) or wrong
    if wrong:
        raise MachineFailed(f"{wrong}, compared with the class that the cluster uses. {REMEDY}")
    return own


class OldCalls(MethodCalls):
    """The methods of a class, as the servers of an earlier edition have them in common."""

    def __init__(
        self,
        definition: Definition,
        caches: Caches,
        context: Context,
        constants: Mapping[str, Any],
        form: Form | None,
        version: int,
        withheld: Collection[str],
    ) -> None:
        """Without a form, all servers have ``version``, but may lack the commands ``withheld``."""
        self._form = form
        self._edition = Edition(form.edition) if form else Edition.FIRST
        self._code = used_code(definition)
        self._names = (
            form.commands.keys()
            if form
            else {
                each.sent_as
                for each in definition.calls.values()
                if each.since <= version and not (each.since == FIRST_VERSION and each.sent_as in withheld)
            }
        )
        caches.watch(memoized_in(self._code), sets_attributes=sets_attributes(self._code))
        super().__init__(definition, caches, context, constants)

    def _commands(self) -> tuple[dict[bytes, Method], Iterable[str]]:
        narrowing = own_form(self._definition, self._edition).field_filter(self._form) if self._form else None
        commands = {}
        for name, each in self._definition.calls.items():
            if each.is_command and each.sent_as in self._names:
                method = old_method(each, self._edition)
                made = NarrowedMethod(method, narrowing) if narrowing else copy(method)
                if method.name in self._code.catching:
                    made.run = noticing(made.run, has_caches=self._caches.exist)
                commands[name] = self._guarded(made, has_decimals=self._code.has_decimals)
        return commands, self._form.retired if self._form else ()

    def execute(
        self,
        replicated: Any,
        calls: Iterable[bytes],
        positions: Iterable[tuple[int, ...]],
        *,
        by_timer: bool = False,
    ) -> list[bytes]:
        """Executes commands, each at its position in the log."""
        journal: Journal = vars(replicated)["_journal"]
        begin, methods = journal.begin_from_log, self.commands if by_timer else self._for_clients
        answers, error, uses, is_limit_low = [], None, -1, False
        for command, position in zip(calls, positions):  # noqa: B905  # the keyword is slow
            name, _, arguments = command.partition(b"\0")
            method = methods.get(name)
            if method is None:
                answers.append(self.not_callable(name))
                continue
            journal.at = position
            mark, checksum = begin(), journal.checksum
            answer = b""
            # Under a higher limit, a command could go deeper in place than on other servers.
            if uses != LARGE_STACK.uses:
                uses = LARGE_STACK.uses
                is_limit_low = not uses % 2 and getrecursionlimit() <= CALLS_MAX
            if is_limit_low and method.name not in self._code.setting_limit:
                try:
                    answer = method.run(replicated, arguments)
                    if journal.unsettled and self._form is not None:
                        journal.stored_collections.check()  # Without a form, some servers may have an earlier release.
                except BaseException as caught:
                    answer, error = b"", caught
            if not answer or uses != LARGE_STACK.uses:
                answer = self._conclude(
                    replicated, method, arguments, mark, checksum, error, uses == LARGE_STACK.uses
                )
                error = None  # its traceback refers to this frame
            elif journal.unsettled:
                journal.end(mark)
            elif mark < 0:
                journal.changes = READ_ONLY  # as `end` does, but faster
            journal.checksum = crc32(answer if answer[0] < WITHOUT_VALUES else answer[:1], journal.checksum)
            answers.append(answer)
        return answers

    def _conclude(
        self,
        replicated: Any,
        method: Method,
        arguments: bytes,
        mark: int,
        checksum: int,
        error: BaseException | None,
        is_sure: bool,
    ) -> bytes:
        """Undoes a command that has no valid answer in place. Returns the answer that every server gives.

        ``is_sure``: whether Python's limit has stayed the same meanwhile.
        """
        journal: Journal = vars(replicated)["_journal"]
        is_own = error is not None and is_plain(error, method.written)
        if error is not None and not is_own:
            if fatal := fatal_in(error):
                with suppress(Exception):  # a change may be half done; the server stops anyway
                    journal.end(mark, undo=True)
                raise fatal
            is_own = not may_be_accident(error)
        journal.end(mark, undo=True)
        journal.checksum = checksum
        if error is not None and is_own and is_sure:
            return self._answer(replicated, method, arguments, error)
        journal.rewind_random()
        stack = LARGE_STACK if journal.is_strict else USUAL
        return self._repeated(
            replicated, method, arguments, error, stack.run(self._repeat, replicated, method, arguments)
        )

    def _repeat(self, replicated: Any, method: Method, arguments: bytes) -> bytes | BaseException:
        """Executes a command on another stack. Returns its answer, or its exception."""
        journal: Journal = vars(replicated)["_journal"]
        mark, checksum = journal.begin_from_log(), journal.checksum
        try:
            if journal.is_strict:
                answer = counted(method.run, replicated, arguments)
            else:
                answer = method.run(replicated, arguments)
            if self._form is not None:
                journal.stored_collections.check()
        except BaseException as error:
            journal.end(mark, undo=True)
            journal.checksum = checksum
            return error
        journal.end(mark)
        return answer

    def _repeated(
        self,
        replicated: Any,
        method: Method,
        arguments: bytes,
        first: BaseException | None,
        outcome: bytes | BaseException,
    ) -> bytes:
        """Returns the answer for the outcome of a repetition. ``first`` is the exception of the call in place."""
        if isinstance(outcome, CONCERNS_SERVER):
            raise outcome
        if not isinstance(first, Exception | None) and type(outcome) is not type(first):
            raise first  # of a signal handler, for example SystemExit
        return outcome if isinstance(outcome, bytes) else self._answer(replicated, method, arguments, outcome)
