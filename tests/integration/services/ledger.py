"""A service with every kind of outcome. No response has a time or an ID, so two runs give the same ones."""

import json

import grpc

from paxos_rsm import logged
from paxos_rsm.grpcio import caller_of, no_side_effects
from tests.support.till import Entry, Till


class Ledger(Till):
    """The note of a request says how its call ends."""

    metadata_keys = ("tenant",)
    keep_changes_on_abort = ("Add",)

    def __init__(self):
        super().__init__()
        self.pending, self.settled, self.stamp = 0, 0, ""

    def Add(self, request, context):
        self.cents += request.cents
        self.pending += request.note == "later"
        self.stamp = f"{logged.now()} {logged.uuid4()}"
        return self._end(request, context, self.cents + 1000 * self.settled)

    def Get(self, request, context):
        return self._end(request, context, self.cents)

    @no_side_effects
    def Follow(self, request, context):
        for cents in range(context.cursor or 0, self.cents * 20):
            yield Entry(cents=cents)
            context.checkpoint(cents + 1)
        yield self._end(request, context, 0)

    def _end(self, request, context, cents):
        match request.note:
            case "abort":
                context.set_trailing_metadata([("hint", "é".encode().hex()), ("more-bin", b"\0")])
                context.abort(grpc.StatusCode.FAILED_PRECONDITION, f"refused at {cents} ¢")
            case "code":
                context.set_code(grpc.StatusCode.NOT_FOUND)
            case "raise":
                raise LookupError
            case "nothing":
                return None
            case "peer":
                context.peer()
            case "caller":
                return Entry(note=caller_of(context))
        return Entry(cents=cents, note=repr(sorted(context.invocation_metadata())))

    def next_deadline_ms(self):
        return 0 if self.pending else None

    def on_deadline(self, at):
        self.pending, self.settled, self.stamp = 0, self.settled + self.pending, str(logged.uuid4())

    def dump(self):
        return json.dumps([self.cents, self.pending, self.settled, self.stamp]).encode()

    def load(self, state):
        self.cents, self.pending, self.settled, self.stamp = json.loads(state)
