"""Calls a user's machine, and turns its exceptions and ill-typed results into breaches."""

import traceback
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

from paxos_rsm.machines.base import CLOCK, VERSION, Position, SimpleVersionedMachine, StateMachine, Timeout
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.machines.interfaces import Interfaces, interfaces_of
from paxos_rsm.services.machine.service_machine import ServiceMachine
from paxos_rsm.testing.breach import Breach
from paxos_rsm.testing.simulating.contract.case import LoggedCommand
from paxos_rsm.testing.simulating.contract.dump_record import DumpRecord, dump_to_compare, dumps_remark
from paxos_rsm.testing.simulating.service_watch import QueryWrote
from paxos_rsm.testing.value_text import short
from paxos_rsm.util.running import OtherCode, run_as

NOTICE_MS = 1_700_000_000_123
"""The first time that a machine gets without a cluster, in milliseconds since 1970."""


class Guarded:
    """Wraps a user's machine. Each method raises Breach if the machine raises, or returns anything but bytes.

    The argument ``at`` is the position that such a breach reports.
    """

    def __init__(self, machine: StateMachine, dumps: DumpRecord | None = None) -> None:
        self.machine = machine
        self._dumps = DumpRecord() if dumps is None else dumps
        self._running_code = None if isinstance(machine, EffectStateMachine) else OtherCode.RAW
        """What ``paxos_rsm.logged`` sees during a command. It is the same as in a server."""

    @cached_property
    def interfaces(self) -> Interfaces:
        return interfaces_of(self.machine)

    def apply(self, command: LoggedCommand, noun: str = "command") -> bytes:
        """Applies a command. ``noun`` is what a breach calls it."""
        try:
            result = run_as(self._running_code, self.machine.apply, command.data, command.at)
        except Exception as error:
            detail = f"apply {describe_raise(error)} on the {noun} {short(command.data)}"
            raise Breach("apply raised", detail, command.at) from error
        _expect_bytes("apply", result, command.at, command.data)
        return result

    def apply_frame(self, commands: Sequence[LoggedCommand]) -> list[bytes]:
        """Applies consecutive commands, with ``apply_batch`` if the machine has it. Returns the encoded results."""
        machine = self.interfaces.batch
        if machine is None:
            return [self.apply(each) for each in commands]
        at = commands[0].at
        try:
            results = run_as(self._running_code, machine.apply_batch, [each.data for each in commands], at)
            encoded = [each if type(each) is bytes else machine.encode_result(each) for each in results]
        except Exception as error:
            batch = short([each.data for each in commands])
            detail = f"apply_batch or encode_result {describe_raise(error)} on {batch}"
            raise Breach("apply raised", detail, at) from error
        if len(encoded) != len(commands) or any(type(each) is not bytes for each in encoded):
            detail = f"{len(commands)} commands were answered {short(encoded)}"
            raise Breach("apply_batch is not apply", detail, at)
        return encoded

    def query(self, request: bytes, at: Position, *, may_raise: bool = False) -> bytes | None:
        """Answers a query. With ``may_raise``, an exception is no breach, and the result is None."""
        try:
            result = self.machine.query(request)
        except QueryWrote as wrote:
            raise Breach("query changed the state", f"the query {short(request)}: {wrote}", at) from None
        except Exception as error:
            if may_raise:
                return None
            detail = f"query {describe_raise(error)} on the request {short(request)}"
            raise Breach("query raised", detail, at) from error
        _expect_bytes("query", result, at, request)
        return result

    def digest(self, at: Position | None = None) -> bytes:
        """Returns the machine's digest. Asks twice, to check that it is stable."""
        try:
            digest = self.machine.digest()
            again = self.machine.digest()
        except Exception as error:
            # A digest is usually a hash of the snapshot. If the snapshot fails too, report that instead.
            self.snapshot(at)
            raise Breach("digest is not stable", f"digest {describe_raise(error)}", at) from error
        _expect_bytes("digest", digest, at)
        if digest != again:
            detail = f"two calls with nothing in between gave {digest.hex()} and {again.hex()}"
            detail += dumps_remark(dump_to_compare(self.machine), dump_to_compare(self.machine))
            raise Breach("digest is not stable", detail, at)
        self._dumps.note(self.machine, digest)
        return digest

    def expect_unchanged_by(self, request: bytes, digest: bytes, at: Position) -> None:
        """Checks that the digest is still ``digest``, after the machine has answered the query ``request``."""
        after = self.digest(at)
        if after != digest:
            change = f"the digest was {digest.hex()} before it and {after.hex()} after it"
            change += self._dumps.remark(digest, after)
            raise Breach("query changed the state", f"the query {short(request)}: {change}", at)

    def snapshot(self, at: Position | None) -> list[bytes]:
        """Takes a snapshot, and reads all its slices."""
        return list(_checked_slices(self.unread_snapshot(at), at))

    def unread_snapshot(self, at: Position | None) -> Iterable[bytes]:
        """Takes a snapshot without reading its slices. Only a generator is read at once, as in a server."""
        try:
            snapshot = self.machine.snapshot()
            return list(snapshot) if self.interfaces.has_lazy_snapshot else snapshot
        except Exception as error:
            raise Breach("snapshot raised", f"snapshot {describe_raise(error)}", at) from error

    def restore(self, snapshot: Iterable[bytes], at: Position | None) -> None:
        """Restores a snapshot. Also reads the slices that the machine leaves unread, because reading them may fail."""
        slices = _checked_slices(snapshot, at)
        try:
            self.machine.restore(slices)
            for _ in slices:
                pass
        except Breach:
            raise
        except Exception as error:
            raise Breach("restore raised", f"restore {describe_raise(error)}", at) from error


def with_notice(machine: StateMachine) -> StateMachine:
    """Gives a new SimpleVersionedMachine a time and its own version, as a cluster would. Returns the machine.

    Without this notice, it would refuse the commands of its newest version, and the checks would never reach them.
    """
    if not isinstance(machine, SimpleVersionedMachine):
        return machine
    notice = [Timeout(CLOCK, NOTICE_MS), Timeout(VERSION, machine.versions[VERSION])]
    if isinstance(machine, ServiceMachine):
        notice += machine.announcements(machine.versions, None)
    try:
        machine.time_out(notice, Position(0, 0))
    except Exception as error:
        raise Breach("apply raised", f"at its first time, a new machine {describe_raise(error)}") from error
    return machine


def describe_raise(error: Exception) -> str:
    """Describes an exception with its line, as in ``raised ValueError: ... (bank.py, line 7)``.

    The line is the innermost one outside installed packages and this module, so it is usually the user's.
    """
    text = f"raised {type(error).__name__}: {error}"
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        if frame.filename != __file__ and "site-packages" not in frame.filename:
            file = frame.filename.rsplit("/", 1)[-1]
            return f"{text} ({file}, line {frame.lineno})"
    return text


def _checked_slices(snapshot: Iterable[bytes], at: Position | None) -> Iterator[bytes]:
    """Yields the slices of a snapshot. Raises Breach if reading one fails, or if it is not bytes."""
    slices = iter(snapshot)
    while True:
        try:
            each = next(slices)
        except StopIteration:
            return
        except Exception as error:
            detail = f"reading the slices of a snapshot {describe_raise(error)}"
            raise Breach("snapshot raised", detail, at) from error
        _expect_bytes("snapshot", each, at)
        yield each


def _expect_bytes(method: str, result: object, at: Position | None, request: bytes | None = None) -> None:
    if type(result) is bytes:
        return
    detail = f"{method} gave {short(result)}, which is {type(result).__name__}"
    if request is not None:
        detail += f", to {short(request)}"
    raise Breach("a result is not bytes", detail, at)
