"""A readable state machine, a log that feeds it, and a member that restarts."""

import json

from paxos_rsm.machines.base import Position, Timer
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.slot_log.codec.frames import commands_frame, decode_frame, expire_frame, register_frame


class Diary:
    """Keeps every command as a page and answers with the page number. Raises for b'boom'."""

    def __init__(self):
        self.pages = []

    def apply(self, command, at):
        if command == b"boom":
            raise ZeroDivisionError("the user's own mistake")
        self.pages.append((command.decode(), at.slot, at.index))
        return b"page %d" % len(self.pages)

    def query(self, request):
        return b"%d pages" % len(self.pages)

    def snapshot(self):
        pages = list(self.pages)
        return (json.dumps(page).encode() for page in pages)

    def restore(self, chunks):
        self.pages = [tuple(json.loads(chunk)) for chunk in chunks]

    def digest(self):
        return json.dumps(self.pages).encode()

    @property
    def commands(self):
        return [page[0] for page in self.pages]


class TimedDiary(Diary):
    """Each command sets timer 1 to as many milliseconds as there are pages. A valid time-out also becomes a page."""

    def __init__(self):
        super().__init__()
        self.armed = []

    def apply(self, command, at):
        page = super().apply(command, at)
        self.armed.append(Timer(1, len(self.pages), len(self.pages)))
        return page

    def take_timers(self):
        armed, self.armed = self.armed, []
        return armed

    def is_armed(self, timer):
        return timer == 1 and bool(self.pages)

    def time_out(self, timeouts, at):
        for timer, armed in timeouts:
            if timer == 13:
                raise ZeroDivisionError("the user's own mistake")
            if armed == len(self.pages):
                self.pages.append((f"timer {timer} ran out", at.slot, at.index))


class BatchDiary(Diary):
    """A Diary that gets whole frames, and has integers as results."""

    def __init__(self):
        super().__init__()
        self.batches = []
        self.encoded = 0

    def apply_batch(self, commands, at):
        self.batches.append(list(commands))
        results = []
        for index, command in enumerate(commands, at.index):
            self.apply(command, Position(at.slot, index))
            results.append(len(self.pages))
        return results

    def encode_result(self, result):
        self.encoded += 1
        return b"page %d" % result


class GuardedDiary(BatchDiary):
    """A BatchDiary in which each page says for whom it was written."""

    def apply_as(self, caller, commands, at):
        return self.apply_batch([caller.user.encode() + b": " + command for command in commands], at)


class Log:
    """Feeds a session machine with one slot a call."""

    def __init__(self, machine, **settings):
        self.sessions = SessionMachine(machine, decode_frame, **settings)

    def slot(self, *frames):
        return self.sessions.apply_slot(self.sessions.applied_slot + 1, frames)

    def register(self, nonce=7, timeout_ms=10_000, caller=None):
        [outcome] = self.slot(register_frame(nonce, timeout_ms, caller))
        return outcome.session

    def submit(self, session, first_seq, *commands, received_below=1, caller=None):
        [outcome] = self.slot(commands_frame(session, first_seq, received_below, commands, caller))
        return outcome

    def expire(self, session, last_seq):
        [outcome] = self.slot(expire_frame(session, last_seq))
        return outcome

    def encoded(self, outcome):
        """Returns the results of an Executed by sequence number."""
        return dict(enumerate(self.sessions.encode_results(outcome.results), outcome.first_seq))


class Member:
    """A machine with its last snapshot. Entries of its log have time-outs and commands."""

    def __init__(self, make):
        self.make = make
        self.machine = make()
        self.slot = 0
        self.keep()

    def keep(self):
        """Takes a snapshot, which is read when a member restarts with it."""
        self.snapshot = [self.slot, self.machine.snapshot()]

    def restart(self, log):
        """Begins with the snapshot, and executes the log since then again."""
        self.snapshot[1] = list(self.snapshot[1])  # another member may also have it
        self.slot, snapshot = self.snapshot
        self.machine = self.make()
        if self.slot:
            self.machine.restore(snapshot)
        for entry in log[self.slot :]:
            self.execute(entry)

    def execute(self, entry):
        """Returns the answers, and after some entries the hash by which servers compare their states."""
        self.slot += 1
        (timeouts, commands), at = entry, Position(self.slot, 0)
        if timeouts:
            self.machine.time_out(timeouts, at)
        results = self.machine.apply_batch(commands, at) if commands else []
        answers = [self.machine.encode_result(each) for each in results]
        return answers, self.machine.running_digest() if self.slot % 3 == 0 else b""


def opened(machine, **settings):
    """Returns a log and its first session."""
    log = Log(machine, **settings)
    return log, log.register()
