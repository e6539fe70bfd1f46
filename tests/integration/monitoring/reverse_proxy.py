"""A small reverse proxy that behaves like nginx with the settings in the manual."""

import threading
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

OF_ONE_CONNECTION = {"connection", "keep-alive", "transfer-encoding"}
"""Headers that a proxy does not pass on."""


class _Forwarder(BaseHTTPRequestHandler):
    def do_GET(self):
        folder = self.server.folder
        if not self.path.startswith(folder):
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = dict(_passed_on(self.headers))
        if not self.server.keeps_host:
            del headers["Host"]
        with closing(HTTPConnection(self.server.upstream)) as upstream:
            try:
                upstream.request(self.command, f"/{self.path.removeprefix(folder)}", body or None, headers)
                response = upstream.getresponse()
            except OSError:
                self.send_error(HTTPStatus.BAD_GATEWAY)  # a web page
                return
            with suppress(OSError, HTTPException), response:  # either side may leave a stream
                self._pass_on(response)

    def do_POST(self):
        self.do_GET()

    def _pass_on(self, response):
        self.send_response_only(response.status)
        for name, value in _passed_on(response.headers):
            self.send_header(name, value)
        self.end_headers()
        while data := response.read1():
            self.wfile.write(data)

    def log_message(self, *_arguments):
        pass


def _passed_on(headers):
    return [(name, value) for name, value in headers.items() if name.lower() not in OF_ONE_CONNECTION]


@contextmanager
def reverse_proxy(upstream, folder, *, keeps_host=True):
    """Yields the address of a proxy that serves the address ``upstream`` below a path such as ``/paxos/``."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Forwarder) as server:
        server.upstream, server.folder, server.keeps_host = upstream, folder, keeps_host
        thread = threading.Thread(target=server.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()
