"""Turns the calls of ``paxos-rsm dev`` and their results into text."""

import time
from contextlib import closing

from paxos_rsm.calls.hosting import Hosting
from paxos_rsm.cli.dev.terminal import readable, say_call
from paxos_rsm.machines.kinds import MachineKind
from paxos_rsm.net.builtin.codes import StatusError
from paxos_rsm.services.machine.observer import Responses
from paxos_rsm.services.messages.calls import encode_call, success
from paxos_rsm.services.messages.schema import UserMethod

NO_SUCH_METHOD = "UNIMPLEMENTED, because the proto has no such method"


class CallPrinter:
    """Shows the calls of a service as their messages, and those of a raw state machine as bytes."""

    def __init__(self, hosting: Hosting) -> None:
        self._hosting = hosting

    def name_of(self, call: bytes) -> str:
        """Returns the text of a command or a query. For a service, that is its method and its request."""
        return readable(self._hosting.show(call))

    def answer_of(self, call: bytes, result: bytes) -> str:
        """Returns the text of a call's result."""
        text = self._hosting.show(call, result)
        is_undecoded = text == repr(result)
        if is_undecoded and self._hosting.kind is MachineKind.SERVICE:
            return NO_SUCH_METHOD
        return readable(text)

    def print_responses(self, method: UserMethod, request: bytes, responses: Responses) -> Responses:
        """Passes on and prints each response of a method with ``@not_replicated``, and then how the call has ended."""
        call = encode_call(method.path, request)
        began_s = time.monotonic()
        if method.takes_stream:
            name = f"{method.path.removeprefix('/')} (stream)"
        else:
            name = self.name_of(call)
        ending = "end of the stream" if method.is_stream else None
        try:
            with closing(responses):
                for response in responses:
                    say_call(name, self.answer_of(call, success(response)), time.monotonic() - began_s)
                    yield response
        except StatusError as error:
            ending = readable(f"{error.code.name} {error.details!r}")
            raise
        finally:
            if ending is not None:
                say_call(name, ending, time.monotonic() - began_s)
