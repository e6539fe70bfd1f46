"""Makes the calls of connect_client.js with Connect for Python, and prints the results as JSON."""

import json
import sys
from base64 import b64decode
from uuid import uuid4

from connectrpc.client import ConnectClientSync
from connectrpc.codec import proto_binary_codec, proto_json_codec
from connectrpc.compression.gzip import GzipCompression
from connectrpc.errors import ConnectError
from connectrpc.method import IdempotencyLevel, MethodInfo, StreamType
from protobuf.wkt import FileDescriptorSet
from pyqwest import HTTPVersion, SyncClient, SyncHTTPTransport


def calls(client, settings):
    registry = FileDescriptorSet.from_binary(b64decode(settings["descriptors"])).to_registry()
    parcel_of = registry.message("parcels.Parcel").type

    def method(name, stream_type=StreamType.UNARY):
        return MethodInfo(
            name=name,
            service_name="parcels.Parcels",
            input=parcel_of,
            output=parcel_of,
            idempotency_level=IdempotencyLevel.UNKNOWN,
            stream_type=stream_type,
        )

    def call(name, request, **options):
        return client.execute_unary(request=request, method=method(name), **options)

    def follow(request, sizes):
        for each in client.execute_server_stream(
            request=request, method=method("Follow", StreamType.SERVER_STREAM)
        ):
            sizes.append([each.size, len(each.short_name)])
        return sizes

    def failure(function, *arguments, **options):
        try:
            function(*arguments, **options)
        except ConnectError as error:
            reasons = [each.value(registry).reason for each in error.details]
            return {"code": error.code.value, "message": error.message, "reasons": reasons}
        raise AssertionError("the call has succeeded")

    parcel = parcel_of(short_name="é😀", data=bytes([0, 251, 255]), colour=1, inner=parcel_of(size=2**53 + 1))
    keyed = {"Idempotency-Key": str(uuid4())}
    first = call("Send", parcel, headers=keyed)
    refused = parcel_of(size=1, fail_code=5, files={"grpc-status-details-bin": b64decode(settings["status"])})
    before_failure = []
    return {
        "echo": [first.short_name, list(first.data), int(first.colour), str(first.inner.size)],
        "retry_adds": call("Send", parcel, headers=keyed).size - first.size,
        "large": len(call("Send", parcel_of(short_name="x" * 200_000)).short_name),
        "stream": follow(parcel_of(size=3, reply_bytes=100_000), []),
        "failure": failure(call, "Send", refused),
        "stream_failure": failure(follow, refused, before_failure),
        "before_failure": before_failure,
        "timeout": failure(call, "Count", parcel_of(size=10**9), timeout_ms=200)["code"],
    }


def main():
    settings = json.loads(sys.argv[1])
    version = {"1.1": HTTPVersion.HTTP1, "2": HTTPVersion.HTTP2}[settings["http"]]
    with SyncHTTPTransport(http_version=version) as transport:
        client = ConnectClientSync(
            settings["url"],
            codec=proto_binary_codec() if settings["codec"] == "binary" else proto_json_codec(),
            send_compression=GzipCompression() if settings["compression"] == "gzip" else None,
            http_client=SyncClient(transport),
        )
        json.dump(calls(client, settings), sys.stdout)


if __name__ == "__main__":
    main()
