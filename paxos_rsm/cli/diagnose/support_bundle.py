"""The support bundle of ``paxos-rsm doctor``: what helps others to find a fault, without data and secrets.

It contains only the parts that are listed here. Environment variables and command lines may have secrets, so they are
left out. Of files, only those that the user names are added.
"""

import asyncio
import io
import json
import os
import platform
import re
import tarfile
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import quote

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from paxos_rsm._version import __version__
from paxos_rsm.cli.connect import open_streams
from paxos_rsm.cli.direct import ask_each
from paxos_rsm.cli.failures import describe
from paxos_rsm.cli.files import OutputFile
from paxos_rsm.client.transport.endpoints import Endpoint, address_of, endpoints_of_members
from paxos_rsm.errors import ClientError
from paxos_rsm.net.addresses import socket_path
from paxos_rsm.util.os.special_files import is_stream, open_input
from paxos_rsm.v1 import admin_pb2 as pb

PACKAGES = (
    "grpcio",
    "protobuf",
    "hpack",
    "sortedcontainers",
    "time-machine",
    "tzdata",
    "prometheus-client",
    "h11",
    "wsproto",
    "cryptography",
)
"""Dependencies whose versions are listed."""
LOG_BYTES_MAX = 32 * 2**20
"""Maximum bytes of each log file, counted from its end."""

SECRETS = re.compile(
    rb"""
    BEGINNING .*? (?:-----END[ ][A-Z ]*-----|\Z)
    | ( (?<!\w)(?:NAMES)= | \\?"(?:NAMES)\\?":[ ]? ) (?!BEGINNING)
      (?: "(?:[^"\\\n]|\\[^\n])*"?                              # quoted
        | \\"(?:\\\\\\?[^\n]|\\[^"\\\n]|[^"\\\n])*(?:\\")?      # quoted, in a string of an application's JSON
        | (?<==)[^\s"]*
        | [^\s,}"]* )
    """.replace(b"NAMES", b"key|range_end|value|password|token|authorization").replace(
        b"BEGINNING", b"-----BEGIN[ ][A-Z ]*PRIVATE[ ]KEY-----"
    ),
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)
"""Private keys, and fields to remove in both formats of the server's log. Lines about slow requests have keys."""
LEFT_OUT = b'"(left out)"'


async def cluster_files(
    overview: pb.OverviewResponse, endpoints_option: Sequence[str], timeout_s: float
) -> dict[str, bytes]:
    """Returns the overview, and the settings and metrics of each server that answers, by file name."""
    endpoints = _endpoints_by_name(overview, endpoints_option)
    answers = await ask_each(endpoints.values(), "Admin/Settings", timeout_s)
    files = {"overview.json": _json(_without_keys(overview))}
    for name, endpoint in endpoints.items():
        answer = answers[endpoint]
        shown = {"error": describe(answer)} if isinstance(answer, ClientError) else dict(answer.settings)
        files[f"settings/{name}.json"] = _json(dict(sorted(shown.items())))
    metrics = await asyncio.gather(*(_metrics(endpoint, timeout_s) for endpoint in endpoints.values()))
    return files | {f"metrics/{name}.txt": text for name, text in zip(endpoints, metrics, strict=True)}


def machine_files(
    problems: Iterable[pb.Problem], servers: Sequence[pb.ServerOverview] = ()
) -> dict[str, bytes]:
    """Returns the findings of the doctor, and the versions of what is installed here."""
    versions = {"paxos-rsm": __version__, "python": platform.python_version(), "system": platform.platform()}
    for package in PACKAGES:
        with suppress(PackageNotFoundError):
            versions[package] = version(package)
    shown = [_plain(_without_errors(each, servers)) for each in problems]
    return {"problems.json": _json(shown), "versions.json": _json(versions)}


def log_files(files: Iterable[Path]) -> dict[str, bytes]:
    """Returns the ends of log files without keys and secrets. Raises OSError."""
    found: dict[str, bytes] = {}
    for number, file in enumerate(files, 1):
        with open_input(file) as log:
            found[f"logs/{number}-{file.name}"] = without_secrets(_tail_of(log))
    return found


def _tail_of(log: BinaryIO) -> bytes:
    """Returns the last ``LOG_BYTES_MAX`` of a log. Drops a partial first line, in which a key would go unredacted."""
    wanted = LOG_BYTES_MAX + 1  # one more shows whether the log is longer
    if log.seekable():
        log.seek(max(log.tell(), os.fstat(log.fileno()).st_size - wanted))
    end = b""
    while more := log.read(LOG_BYTES_MAX):
        end = (end + more)[-wanted:]
    return end[max(end.find(b"\n"), 0) + 1 :] if len(end) == wanted else end


def without_secrets(log: bytes) -> bytes:
    """Replaces keys, values, passwords, tokens and private keys in lines of a log."""
    return SECRETS.sub(rb"\1" + LEFT_OUT, log)


def write_bundle(path: Path, files: Mapping[str, bytes]) -> None:
    """Writes a ``.tar.gz`` that only its owner may read. An existing file is replaced when the new one is complete."""
    folder = "support" if is_stream(path) else path.name.removesuffix(".gz").removesuffix(".tar")
    now = int(time.time())
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(f"{folder}/{name}")
            entry.size, entry.mtime = len(data), now
            archive.addfile(entry, io.BytesIO(data))
    with OutputFile(path, "support bundle") as out:
        out.write(packed.getvalue())


def _endpoints_by_name(overview: pb.OverviewResponse, endpoints_option: Sequence[str]) -> dict[str, str]:
    """Returns an endpoint of each running member, by name. Falls back to ``--endpoints`` if no member is listed."""
    running = {server.status.member_id for server in overview.servers if not server.error}
    members = {member.member_id: member for server in overview.servers for member in server.status.members}
    urls = {member_id: member.client_urls for member_id, member in members.items()}
    usable = endpoints_of_members(urls, endpoints_option)
    found: dict[str, str] = {
        quote(members[member_id].name, safe=""): its_urls[0]
        for member_id, its_urls in usable.items()
        if its_urls and member_id in running
    }
    return found or {address_of(each): each for each in endpoints_option}


def _without_keys(overview: pb.OverviewResponse) -> dict[str, Any]:
    """Leaves out the names and values of locks and elections, the keys of slow and frequent requests, and errors."""
    kept = pb.OverviewResponse()
    kept.CopyFrom(overview)
    for queue in kept.queues:
        queue.ClearField("name")
        for place in queue.places:
            place.ClearField("value")
    for server in kept.servers:
        for slow in server.slow_requests:
            slow.ClearField("key")
            slow.ClearField("range_end")
        for busy in server.busy_keys:
            busy.ClearField("key")
        if server.snapshot_error:
            server.snapshot_error = "(left out)"
        if server.status.not_compared:
            server.status.not_compared = "(left out)"
    for problem in (*kept.problems, *kept.notes):
        problem.CopyFrom(_without_errors(problem, overview.servers))
    return _plain(kept)


def _without_errors(problem: pb.Problem, servers: Sequence[pb.ServerOverview]) -> pb.Problem:
    """Leaves out why a state cannot be saved or hashed, because that names its keys."""
    kept = pb.Problem()
    kept.CopyFrom(problem)
    for server in servers:
        for error in filter(None, (server.snapshot_error, server.status.not_compared)):
            kept.text = kept.text.replace(error, "(left out)")
    return kept


async def _metrics(endpoint: str, timeout_s: float) -> bytes:
    """Returns the metrics of a server, or why there are none."""
    tls = endpoint.tls if isinstance(endpoint, Endpoint) else None
    host = "localhost" if socket_path(endpoint) else address_of(endpoint)
    if tls is not None:
        tls.set_alpn_protocols(["http/1.1"])  # calls to the servers have asked for HTTP/2
    try:
        async with asyncio.timeout(timeout_s):
            reader, writer = await open_streams(endpoint, tls)
            writer.write(f"GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
            answer = await reader.read(-1)
            writer.close()
    except (OSError, TimeoutError) as error:
        return f"# {describe(error)}\n".encode()
    return answer.partition(b"\r\n\r\n")[2]


def _plain(message: Message) -> dict[str, Any]:
    return MessageToDict(message, preserving_proto_field_name=True)


def _json(value: object) -> bytes:
    return json.dumps(value, indent=1).encode()
