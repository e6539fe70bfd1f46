"""A service whose responses name the caller. Servers import this module, so it stays apart from the fronts."""

import grpc
from google.rpc import code_pb2, error_details_pb2, status_pb2

from paxos_rsm.grpcio import caller_of, no_side_effects
from tests.support.till import Entry, Till

STATUS = status_pb2.Status(code=code_pb2.INVALID_ARGUMENT, message="the till refuses")
STATUS.details.add().Pack(error_details_pb2.ErrorInfo(reason="ON_REQUEST"))
TRAILERS = {"grpc-status-details-bin": STATUS.SerializeToString(), "hint": "omit the note"}


class NamedTill(Till):
    """A request with a note fails with error details."""

    metadata_keys = (":caller",)  # a mistake that must not let callers choose their names

    def Add(self, request, context):
        name = self._admit(request, context)
        return Entry(cents=super().Add(request, context).cents, note=name)

    def Get(self, request, context):
        name = self._admit(request, context)
        return Entry(cents=super().Get(request, context).cents, note=name)

    @no_side_effects
    def Follow(self, request, context):
        """Counts the cents after those of the request, and waits for more."""
        for cents in range((context.cursor or request.cents) + 1, self.cents + 1):
            yield Entry(cents=cents, note=caller_of(context))
            context.checkpoint(cents)
        self._admit(request, context)
        context.retry_on_change()

    def _admit(self, request, context):
        if request.note:
            context.set_trailing_metadata(TRAILERS.items())
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, STATUS.message)
        return caller_of(context)


def check_refusal(error):
    assert (error.code(), error.details()) == (grpc.StatusCode.INVALID_ARGUMENT, STATUS.message)
    assert dict(error.trailing_metadata()) == TRAILERS
