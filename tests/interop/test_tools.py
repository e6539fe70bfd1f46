"""HTTP/2 tools without support for gRPC: curl, nghttp and h2load."""

import re
from pathlib import Path

import pytest

from tests.interop.cases import LARGE_BYTES, SERVICE, body_size, simple_request
from tests.interop.conftest import Ours
from tests.interop.processes import run
from tests.interop.programs import command
from tests.interop.service import messages
from tests.support.certificates import Authority

HEADERS = ("-H", "content-type: application/grpc", "-H", "te: trailers")
METHOD = SERVICE + "UnaryCall"
PREFIX_BYTES = 5


def message_file(folder: Path, request: bytes) -> str:
    """Writes a request to a file, as it is sent on the stream."""
    path = folder / "request"
    path.write_bytes(b"\0" + len(request).to_bytes(4, "big") + request)
    return str(path)


def urls(ours: Ours) -> dict[str, str]:
    """The URLs of a unary method, without and with TLS."""
    return {
        "plain": f"http://127.0.0.1:{ours.port}{METHOD}",
        "tls": f"https://localhost:{ours.tls_port}{METHOD}",
    }


@pytest.mark.parametrize("way", ["plain", "tls"])
async def test_curl_makes_a_large_unary_call(
    way: str, ours: Ours, authority: Authority, tmp_path: Path
) -> None:
    request = message_file(tmp_path, simple_request(LARGE_BYTES, LARGE_BYTES))
    response, head = tmp_path / "response", tmp_path / "head"
    http2 = ["--http2", "--cacert", str(authority.file)] if way == "tls" else ["--http2-prior-knowledge"]
    ended = await run(
        *(command("curl"), "--silent", "--show-error", "--noproxy", "*", *http2, *HEADERS),
        *(
            "--data-binary",
            f"@{request}",
            "--output",
            str(response),
            "--dump-header",
            str(head),
            urls(ours)[way],
        ),
    )
    assert not ended.output
    lines = head.read_text().splitlines()
    assert lines[0].startswith("HTTP/2 200")
    assert "grpc-status: 0" in lines
    assert body_size(response.read_bytes()[PREFIX_BYTES:], messages.SimpleResponse) == LARGE_BYTES


@pytest.mark.parametrize("way", ["plain", "tls"])
async def test_nghttp(way: str, ours: Ours, tmp_path: Path) -> None:
    """Ten requests on one connection, with its own padding, priorities and settings."""
    request = message_file(tmp_path, simple_request(100_000, 100_000))
    options = [
        "--null-out",
        "--verbose",
        "--multiply=10",
        "--padding=64",
        "--window-bits=16",
        "--header-table-size=0",
    ]
    ended = await run(command("nghttp"), *options, *HEADERS, "--data", request, urls(ours)[way])
    assert ended.code == 0, ended.output
    assert ended.output.count("grpc-status: 0") == 10
    assert "RST_STREAM" not in ended.output


@pytest.mark.parametrize("way", ["plain", "tls"])
async def test_h2load_makes_20000_calls_without_a_failure(way: str, ours: Ours, tmp_path: Path) -> None:
    request = message_file(tmp_path, simple_request(200, 200))
    options = ["--requests=20000", "--clients=10", "--max-concurrent-streams=100"]
    ended = await run(command("h2load"), *options, *HEADERS, "--data", request, urls(ours)[way])
    assert ended.code == 0, ended.output
    assert re.search(r"20000 succeeded, 0 failed, 0 errored, 0 timeout", ended.output), ended.output
    assert ours.service.answered == 20_000
