"""The files of the web page. tests/integration/monitoring/test_web_page.py shows them in a browser."""

import re

from paxos_rsm.server.monitoring.web_page import page_files
from tests.stage import simulated
from tests.unit.server.http_stage import METRICS_PORT, http_stage

SOURCES = {path: file.body.decode() for path, file in page_files().items()}
SCRIPTS = {path: source for path, source in SOURCES.items() if path.endswith(".js")}


@simulated
async def test_a_browser_gets_the_page_and_runs_nothing_but_its_files() -> None:
    async with http_stage() as http:
        request = b"GET / HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
        head, _, body = (await http.said(request)).partition(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 200 OK\r\nContent-Type: text/html; charset=utf-8\r\n")
        assert b"\r\nContent-Security-Policy: default-src 'none'; script-src 'self'; " in head
        assert b"unsafe" not in head
        assert b"\r\nX-Content-Type-Options: nosniff\r\n" in head
        assert body.startswith(b"<!doctype html>")
        refused = await http.said(request, port=METRICS_PORT)
        assert refused.startswith(b"HTTP/1.1 404 "), "ports for monitoring do not have the page"


def test_all_files_that_the_page_names_are_there_and_used() -> None:
    named = set(re.findall(r'(?:href|src)="(ui/[^"]+)"', SOURCES["/"]))
    for source in SCRIPTS.values():
        named |= {f"ui/{name}" for name in re.findall(r'from "\./([^"]+)"', source)}
    assert {f"/{name}" for name in named} == SOURCES.keys() - {"/"}


def test_nothing_comes_from_elsewhere_and_text_is_never_parsed_as_markup() -> None:
    for path, source in SOURCES.items():
        assert set(re.findall(r"\w+://[^\"'\s]+", source)) <= {"http://www.w3.org/2000/svg"}, path
        assert not re.search(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\b", source), path
