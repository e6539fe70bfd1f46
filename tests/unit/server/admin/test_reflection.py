"""The reflection service, in both versions."""

import grpc
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_reflection.v1alpha import reflection_pb2 as pb

from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.server.admin import health
from paxos_rsm.server.admin.reflection import NAMES, ReflectionService
from paxos_rsm.v1 import kv_pb2
from tests.unit.server.fakes import serving

KV = "paxos_rsm.v1.KV"
SERVICES = [KV, health.SERVICE]


@pytest.fixture(params=NAMES)
async def ask(request):
    """Sends one request and returns the response."""
    async with serving(ReflectionService(SERVICES).methods()) as (_, channel):
        call = channel.stream_stream(
            f"/{request.param}/ServerReflectionInfo",
            request_serializer=pb.ServerReflectionRequest.SerializeToString,
            response_deserializer=pb.ServerReflectionResponse.FromString,
        )()

        async def asked(**question):
            await call.write(pb.ServerReflectionRequest(**question))
            return await call.read()

        yield asked
        await call.done_writing()
        assert await call.code() == grpc.StatusCode.OK


async def test_every_listed_service_can_be_described(ask):
    listed = [each.name for each in (await ask(list_services="")).list_services_response.service]
    assert listed == sorted([*SERVICES, *NAMES])
    for name in listed:
        pool = DescriptorPool()
        answer = await ask(file_containing_symbol=name)
        # The imports of a file come after it.
        for file in reversed(answer.file_descriptor_response.file_descriptor_proto):
            pool.AddSerializedFile(file)
        assert pool.FindServiceByName(name).methods


async def test_files_methods_and_messages_are_found_by_name(ask):
    name = kv_pb2.DESCRIPTOR.name
    whole = await ask(file_by_filename=name)
    for symbol in (f"{KV}.Put", "paxos_rsm.v1.PutRequest", "paxos_rsm.v1.Compare.CompareTarget"):
        answer = await ask(file_containing_symbol=symbol)
        assert answer.file_descriptor_response == whole.file_descriptor_response, symbol


async def test_an_unknown_name_is_not_found_and_the_stream_stays_open(ask):
    extension = pb.ExtensionRequest(containing_type="paxos_rsm.v1.PutRequest", extension_number=7)
    for question in (
        {"file_containing_symbol": "no.such.Symbol"},
        {"file_by_filename": "no.proto"},
        {"file_containing_extension": extension},
        {},
    ):
        error = (await ask(**question)).error_response
        assert error.error_code == StatusCode.NOT_FOUND
        assert error.error_message
