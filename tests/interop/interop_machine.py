"""gRPC's test service as a replicated service. All its methods are outside the log, and each runs a command."""

import time

import echo_pb2
import grpc
from echo_pb2_grpc import EchoServicer, EchoStub
from test_service_pb2 import (
    Empty,
    Payload,
    SimpleResponse,
    StreamingInputCallResponse,
    StreamingOutputCallResponse,
)
from test_service_pb2_grpc import TestServiceServicer

from paxos_rsm.grpcio import ServiceMachine, not_replicated, private

ECHO_INITIAL = "x-grpc-test-echo-initial"
ECHO_TRAILING = "x-grpc-test-echo-trailing-bin"
CODES = {code.value[0]: code for code in grpc.StatusCode}


class Interop(ServiceMachine, TestServiceServicer, EchoServicer):
    @private
    def Command(self, request, context):
        return request

    @not_replicated
    def EmptyCall(self, request, context):
        self.begin(context)
        return Empty()

    @not_replicated
    def UnaryCall(self, request, context):
        self.begin(context)
        self.abort_if_asked(request, context)
        return SimpleResponse(payload=Payload(body=bytes(request.response_size)))

    @not_replicated
    def StreamingInputCall(self, requests, context):
        self.begin(context)
        size = sum(len(each.payload.body) for each in requests)
        return StreamingInputCallResponse(aggregated_payload_size=size)

    @not_replicated
    def StreamingOutputCall(self, request, context):
        return self.FullDuplexCall([request], context)

    @not_replicated
    def FullDuplexCall(self, requests, context):
        self.begin(context)
        for request in requests:
            self.abort_if_asked(request, context)
            for parameters in request.response_parameters:
                time.sleep(parameters.interval_us / 1_000_000)
                yield StreamingOutputCallResponse(payload=Payload(body=bytes(parameters.size)))

    def begin(self, context):
        """Runs a command, and sends back the metadata that the client wants to see."""
        EchoStub(context.channel).Command(echo_pb2.Payload())
        sent = dict(context.invocation_metadata())
        if ECHO_INITIAL in sent:
            context.send_initial_metadata([(ECHO_INITIAL, sent[ECHO_INITIAL])])
        if ECHO_TRAILING in sent:
            context.set_trailing_metadata([(ECHO_TRAILING, sent[ECHO_TRAILING])])

    def abort_if_asked(self, request, context):
        if request.response_status.code:
            context.abort(CODES[request.response_status.code], request.response_status.message)

    def dump(self):
        return b""

    def load(self, state):
        pass
