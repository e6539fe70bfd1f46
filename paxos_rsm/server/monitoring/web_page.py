"""The web page of a server: static files at ``/`` and below ``/ui/``.

They contain no data, so they need no user. In the browser they ask ``/overview``, ``/log`` and etcd's JSON API, with
the rights of the person who has logged in there. ``CONTRIBUTING.md`` says how to work on them.
"""

from dataclasses import replace
from http import HTTPStatus
from pathlib import Path

from paxos_rsm.net.builtin.http1.http_responses import Response
from paxos_rsm.util.os import system

FOLDER = Path(__file__).with_name("ui")

CONTENT_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
HEADERS = {
    # Nothing but our own files and requests: injected markup could neither run scripts nor send anything away.
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    # A server may be upgraded while the page is open, and old and new modules do not fit together.
    "Cache-Control": "no-cache",
}


def page_files() -> dict[str, Response]:
    """Returns the responses by path."""
    files = {
        f"/ui/{file.name}": Response(HTTPStatus.OK, file.read_bytes(), CONTENT_TYPES[file.suffix], HEADERS)
        for file in FOLDER.iterdir()
        if file.suffix in CONTENT_TYPES
    }
    page = (FOLDER / "index.html").read_bytes().replace(b"<code>paxos-rsm ", f"<code>{system.UNIT} ".encode())
    return files | {"/": replace(files.pop("/ui/index.html"), body=page)}
