"""Runs tests on both transports. The fixture ``transport`` in conftest.py switches the servers and their clients."""

import grpc
import pytest

on_both_transports = pytest.mark.parametrize(
    "transport", ["builtin", "grpcio"], indirect=True, scope="module"
)


def direct_channel(target, options, **more):
    """A channel factory that ignores the proxies of the environment."""
    return grpc.aio.insecure_channel(target, [*options, ("grpc.enable_http_proxy", 0)], **more)


def transport_of(server):
    return "grpcio" if "peers are served by grpcio" in server.log() else "builtin"
