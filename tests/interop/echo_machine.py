"""A replicated service that returns the data of its requests, for test_request_sizes.py."""

from echo_pb2_grpc import EchoServicer

from paxos_rsm.grpcio import ServiceMachine, no_side_effects, not_replicated


class Echo(ServiceMachine, EchoServicer):
    def Command(self, request, context):
        return request

    @no_side_effects
    def Download(self, request, context):
        yield request
        yield request

    @not_replicated
    def Upload(self, requests, context):
        *_, last = requests
        return last

    @not_replicated
    def Chat(self, requests, context):
        yield from requests

    def dump(self):
        return b""

    def load(self, state):
        pass
