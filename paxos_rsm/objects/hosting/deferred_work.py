"""What waits in the leader's gate (``gate.py``): the commands of one session, or the timeouts of all objects.

Both classes hold each item once, however often it arrives. Each gives a round one frame, so a stale effect never leaves
a later frame of its session behind a gap.
"""

from collections.abc import Sequence
from itertools import islice
from typing import Any

from paxos_rsm.machines.base import Timeout
from paxos_rsm.machines.effects import Work
from paxos_rsm.machines.frames import Frame
from paxos_rsm.slot_log.codec.frames import encode_frame

FRAME_ITEMS_MAX = 256
"""Maximum number of commands or timeouts in a frame that the gate builds."""
COMMAND_OVERHEAD_BYTES = 4
"""Bytes that the tag and the length of a command add to a frame."""


class DeferredCommands:
    """The commands of one session that wait in the gate, by sequence number.

    Frames may be lost or resent, so there can be gaps, but each number is kept only once.

    Invariant: every frame built here has consecutive commands of one caller.
    """

    def __init__(self, session: int, frame_bytes_max: int) -> None:
        self._session = session
        self._frame_bytes_max = frame_bytes_max
        self._commands: dict[int, Work] = {}
        self._received_below = 0
        """The client has acknowledged the results below this sequence number."""
        self._calls_below = 0
        """No command from this number on needs an effect."""
        self._probed_seq: int | None = None
        """The number that the session's server expects to be next. None: it waits for no such outcome."""
        self.first_seq = 0
        """The lowest number, if there are commands."""
        self.size_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._commands)

    @property
    def has_calls(self) -> bool:
        """Whether any deferred command may be a call of a replicated object, which needs an effect."""
        return bool(self._commands) and self.first_seq < self._calls_below

    def add(self, frame: Frame, *, needs_effect: bool) -> None:
        """Adds the commands of a frame."""
        self._received_below = max(self._received_below, frame.received_below)
        if needs_effect:
            self._calls_below = max(self._calls_below, frame.first_seq + len(frame.commands))
        self.put(frame.first_seq, [Work(command, frame.caller) for command in frame.commands])

    def add_probe(self, frame: Frame) -> None:
        """Records where a frame ends, without holding its commands.

        :meth:`take_all` later emits a probe: an empty frame with that sequence number. Its outcome tells the session's
        server whether it must resend earlier commands.
        """
        self._received_below = max(self._received_below, frame.received_below)
        self._probed_seq = max(self._probed_seq or 0, frame.first_seq + len(frame.commands))

    def put(self, first_seq: int, work: Sequence[Work]) -> None:
        """Adds commands with consecutive sequence numbers, starting at ``first_seq``.

        A duplicate replaces a deferred command only if its ``repeats`` is higher, so a resend never resets that count.
        """
        if not self._commands or first_seq < self.first_seq:
            self.first_seq = first_seq
        for seq, each in enumerate(work, first_seq):
            old = self._commands.get(seq)
            if old is None or old.repeats < each.repeats:
                self._commands[seq] = each
                self.size_bytes += len(each.item) - (len(old.item) if old else 0)

    def peek(self, count_max: int = FRAME_ITEMS_MAX) -> list[Work]:
        """Returns the first commands that fit one frame: at least one, without a gap, and of one caller."""
        work: list[Work] = []
        size_bytes = 0
        for seq in range(self.first_seq, self.first_seq + min(count_max, FRAME_ITEMS_MAX)):
            if (each := self._commands.get(seq)) is None:
                break
            size_bytes += len(each.item) + COMMAND_OVERHEAD_BYTES
            if work and (each.caller != work[0].caller or size_bytes > self._frame_bytes_max):
                break
            work.append(each)
        return work

    def take(self, first_seq: int, work: Sequence[Work], effects: Sequence[bytes] = ()) -> list[bytes]:
        """Removes the commands in ``work``, and returns a list of one encoded frame with them and their effects.

        If ``work`` is empty, the frame is a probe, whose outcome shows whether commands before ``first_seq`` are lost.
        """
        end_seq = first_seq + len(work)
        for seq in range(first_seq, end_seq):
            if removed := self._commands.pop(seq, None):
                self.size_bytes -= len(removed.item)
        if self.first_seq not in self._commands:
            self.first_seq = end_seq if end_seq in self._commands else min(self._commands, default=0)
        commands: list[Any] = [each.item for each in work]
        caller, effects = work[0].caller if work else None, effects if any(effects) else ()
        frame = Frame(
            self._session, first_seq, self._received_below, commands, caller=caller, effects=effects
        )
        return [encode_frame(frame)]

    def take_below(self, seq: int) -> list[bytes]:
        """Removes the commands below a number, and returns their frames."""
        frames: list[bytes] = []
        while self._commands and self.first_seq < seq:
            frames += self.take(self.first_seq, self.peek(seq - self.first_seq))
        return frames

    def take_all(self) -> list[bytes]:
        """Removes all commands and returns their frames, followed by the probe from :meth:`add_probe`, if any."""
        frames = self.take_below(max(self._commands, default=0) + 1)
        return frames if self._probed_seq is None else frames + self.take(self._probed_seq, ())


class DeferredTimeouts:
    """The timeouts of objects that wait in the gate, in order of arrival.

    The leader proposes a timeout every second until it is applied, so duplicates are ignored.
    """

    def __init__(self) -> None:
        self._timeouts: dict[bytes | Timeout, Work] = {}

    def __bool__(self) -> bool:
        return bool(self._timeouts)

    def add(self, timeouts: Sequence[Timeout]) -> None:
        for timeout in timeouts:
            self._timeouts.setdefault(timeout, Work(timeout))

    def put_first(self, work: Sequence[Work]) -> None:
        """Puts timeouts at the front of the queue, replacing any copies that are already in it."""
        first = {each.item: each for each in work}
        self._timeouts = first | self._timeouts | first  # both their order and their values

    def peek(self) -> list[Work]:
        """Returns the first timeouts that fit one frame, without removing them."""
        return list(islice(self._timeouts.values(), FRAME_ITEMS_MAX))

    def take(self, work: Sequence[Work], effects: Sequence[bytes]) -> list[bytes]:
        """Removes the timeouts in ``work``. Returns one frame with those that have an effect, or an empty list.

        A timeout without an effect is not logged. Either it is outdated, or its timer stays armed and fires again.
        """
        for each in work:
            del self._timeouts[each.item]
        timeouts: list[Any] = [each.item for each, effect in zip(work, effects, strict=True) if effect]
        return [encode_frame(Frame(timeouts=timeouts, effects=[*filter(None, effects)]))] if timeouts else []
