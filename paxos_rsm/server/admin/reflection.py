"""gRPC's reflection service, which tells tools such as grpcurl the methods of a server.

Older tools use ``grpc.reflection.v1alpha``, which has the same messages. ``etcdserverpb.KV`` is not listed: its
messages are those of ``paxos_rsm.v1``, and a copy under etcd's names would clash with an etcd client in the same
process.
"""

import re
from collections.abc import Callable, Container, Iterable
from functools import cached_property

from google.protobuf import descriptor_pb2, text_format
from google.protobuf.descriptor import FileDescriptor
from google.protobuf.descriptor_pool import Default, DescriptorPool

from paxos_rsm.calls.methods import Methods, parse
from paxos_rsm.net.builtin.codes import StatusCode
from paxos_rsm.net.builtin.server_call import ServerCall
from paxos_rsm.net.handlers import by_path
from paxos_rsm.net.services import service_of
from paxos_rsm.util.protobuf import imports_first
from paxos_rsm.v1 import health_pb2
from paxos_rsm.v1 import reflection_pb2 as pb

_FindFile = Callable[[DescriptorPool, str], FileDescriptor]
SERVICE: str = service_of("ServerReflection").full_name
NAMES = (SERVICE, SERVICE.replace(".v1.", ".v1alpha."))


def _v1alpha_pool() -> DescriptorPool:
    """Returns the descriptors of the older service, derived from those of v1 by renaming the package."""
    v1 = descriptor_pb2.FileDescriptorProto.FromString(pb.DESCRIPTOR.serialized_pb)
    text = re.sub(r"reflection([./])v1", r"reflection\1v1alpha", text_format.MessageToString(v1))
    pool = DescriptorPool()
    v1alpha = text_format.Parse(text, descriptor_pb2.FileDescriptorProto())
    pool.AddSerializedFile(v1alpha.SerializeToString())
    return pool


class ReflectionService:
    """Describes ``services``, given by their full names.

    With ``files``, it hides the other protos of the process, except the error details of ``google.rpc``.
    """

    def __init__(self, services: Iterable[str], files: Container[str] | None = None) -> None:
        self._files = files
        self._services = sorted({*services, *NAMES})

    @cached_property
    def _pools(self) -> tuple[DescriptorPool, ...]:
        return Default(), health_pb2.DESCRIPTOR.pool, pb.DESCRIPTOR.pool, _v1alpha_pool()

    def methods(self) -> Methods:
        return by_path(NAMES, {"ServerReflectionInfo": lambda call: call.run(self._serve)})

    async def _serve(self, call: ServerCall) -> None:
        while (data := await call.read()) is not None:
            response = self._answer(parse(pb.ServerReflectionRequest, data))
            await call.write(response.SerializeToString())
        call.finish()

    def _answer(self, request: pb.ServerReflectionRequest) -> pb.ServerReflectionResponse:
        response = pb.ServerReflectionResponse(valid_host=request.host, original_request=request)
        match request.WhichOneof("message_request"):
            case "list_services":
                found = [pb.ServiceResponse(name=name) for name in self._services]
                response.list_services_response.service.extend(found)
            case "file_by_filename":
                self._describe(
                    response, request.file_by_filename, lambda pool, name: pool.FindFileByName(name)
                )
            case "file_containing_symbol":
                self._describe(response, request.file_containing_symbol, _file_with)
            case _:
                _refuse(response, "no message of this server has extensions")
        return response

    def _describe(self, response: pb.ServerReflectionResponse, name: str, find: _FindFile) -> None:
        """Fills the response with the file that ``find`` locates and its imports, or with an error."""
        for pool in self._pools:
            try:
                file = find(pool, name)
            except KeyError:
                continue
            is_shown = self._files is None or file.name in self._files or file.package == "google.rpc"
            if pool is Default() and not is_shown:
                continue
            files = [each.serialized_pb for each in reversed(imports_first([file]))]
            response.file_descriptor_response.file_descriptor_proto.extend(files)
            return
        _refuse(response, f"there is no {name[:200]} here")


def _file_with(pool: DescriptorPool, symbol: str) -> FileDescriptor:
    try:
        return pool.FindFileContainingSymbol(symbol)
    except KeyError:  # the pool does not find methods
        return pool.FindMethodByName(symbol).containing_service.file


def _refuse(response: pb.ServerReflectionResponse, message: str) -> None:
    response.error_response.error_code = StatusCode.NOT_FOUND
    response.error_response.error_message = message
