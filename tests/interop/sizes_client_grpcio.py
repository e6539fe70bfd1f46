"""Makes the calls of test_request_sizes.py with grpcio. That file describes the arguments and the output."""

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

TIMEOUT_S = 30


def call(channel, method, request, requests):
    """Returns the status, and the number of responses that equal the request."""
    path = f"/Echo/{method}"
    if method in ("Command", "Download"):
        responses = channel.unary_stream(path)(request, timeout=TIMEOUT_S)
    else:
        responses = channel.stream_stream(path)(iter([request] * requests), timeout=TIMEOUT_S)
    try:
        return grpc.StatusCode.OK, list(responses).count(request)
    except grpc.RpcError as error:
        return error.code(), 0


def main(address, *batches):
    channel = grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
    with channel, ThreadPoolExecutor(32) as threads:
        for batch in batches:
            method, file, requests, calls = batch.split(",")
            request = Path(file).read_bytes()
            started = [
                threads.submit(call, channel, method, request, int(requests)) for _ in range(int(calls))
            ]
            for each in started:
                code, echoes = each.result()
                sys.stdout.write(f"{batch} {code.value[0]} {echoes}\n")
                if code == grpc.StatusCode.DEADLINE_EXCEEDED:
                    return


if __name__ == "__main__":
    main(*sys.argv[1:])
