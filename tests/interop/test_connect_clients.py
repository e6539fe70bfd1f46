"""Connect's clients for Node.js, Python and the web, and curl, call real members over HTTP."""

import gzip
import json
import subprocess
from base64 import b64decode, b64encode
from contextlib import closing, contextmanager
from functools import cache, partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from importlib.resources import files
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread
from typing import NamedTuple

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2
from grpc_tools import protoc

from paxos_rsm.testing import LocalCluster
from tests.integration.monitoring.browser import CHROMIUM, Browser
from tests.integration.services.bank import release
from tests.integration.services.named_till import NamedTill
from tests.integration.services.service_ports import add_service_ports
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.interop.processes import run
from tests.interop.programs import ROOT, Unavailable, command, connect_modules, connect_python
from tests.manual import blocks
from tests.support.certificates import Authority
from tests.support.parcels import COUNT, FOLLOW, PROTO, SEND, Parcel, Parcels, stubs
from tests.support.till import ADD

SCRIPT = str(ROOT / "tests" / "interop" / "connect_client.js")
STATUS = status_pb2.Status(code=5, message="é refused")
STATUS.details.add().Pack(error_details_pb2.ErrorInfo(reason="GONE"))
FAILURE = {"code": "not_found", "message": "é refused", "reasons": ["GONE"]}
RESULTS = {
    "echo": ["é😀", [0, 251, 255], 1, str(2**53 + 1)],
    "retry_adds": 0,
    "large": 200_000,
    "stream": [[1, 100_000], [2, 0], [3, 100_000]],
    "failure": FAILURE,
    "stream_failure": FAILURE,
    "before_failure": [[1, 0]],
    "timeout": "deadline_exceeded",
}
"""What each of Connect's clients must report."""
COMMANDS = 3
"""Number of commands that such a client runs. Its retry does not count."""


@cache
def descriptors():
    """Returns the protos as protoc describes them. Those of Python's modules lack the JSON names of fields."""
    with TemporaryDirectory() as folder:
        Path(folder, "parcels.proto").write_text(PROTO + 'import "google/rpc/error_details.proto";')
        includes = [folder, files("grpc_tools") / "_proto", Path(error_details_pb2.__file__).parents[2]]
        options = [*(f"-I{each}" for each in includes), "--include_imports", f"-o{folder}/descriptors"]
        assert protoc.main(["protoc", *options, "parcels.proto"]) == 0
        return Path(folder, "descriptors").read_bytes()


def settings(url, **more):
    """Returns the argument of a client. It builds its types from the descriptors, so it needs no generated code."""
    messages = {"descriptors": descriptors(), "status": STATUS.SerializeToString()}
    encoded = {name: b64encode(each).decode() for name, each in messages.items()}
    return {"url": url, **encoded, **more}


@contextmanager
def web_server(folder):
    """Serves a folder, and yields its origin."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=folder)) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    return tmp_path_factory.mktemp("site")


@pytest.fixture(scope="module")
def allowed_origin(site):
    with web_server(site) as origin:
        yield origin


class FollowerUrls(NamedTuple):
    service: str
    client: str

    def commands(self):
        """Returns the number of commands that the cluster has run."""
        with grpc.insecure_channel(self.service.removeprefix("http://")) as channel:
            return stubs.ParcelsStub(channel).Count(Parcel()).size


@pytest.fixture(scope="module")
def follower(allowed_origin):
    with closing(LocalCluster(3, machine=Parcels, options={"service-cors": allowed_origin})) as cluster:
        addresses = dict(zip(cluster.names, add_service_ports(cluster), strict=True))
        cluster.start(timeout_s=TIMEOUT_S)
        del addresses[cluster.wait_for_leader(TIMEOUT_S)]
        name, address = addresses.popitem()
        yield FollowerUrls(f"http://{address}", f"http://{cluster[name].endpoint}")


# ---- Node.js and Python ------------------------------------------------------------------------------------


@pytest.mark.parametrize("compression", ["identity", "gzip"])
@pytest.mark.parametrize("codec", ["json", "binary"])
@pytest.mark.parametrize("http", ["1.1", "2"])
@pytest.mark.parametrize("language", ["node", "python"])
async def test_a_connect_client_calls_both_ports(follower, language, http, codec, compression):
    if language == "node":
        program, environment = (command("node"), SCRIPT), {"NODE_PATH": str(connect_modules())}
    else:
        program, environment = (connect_python(), "-m", "tests.interop.connect_client"), {}
    for url in follower:
        before = follower.commands()
        argument = json.dumps(settings(url, http=http, codec=codec, compression=compression))
        ended = await run(*program, argument, environment=environment)
        assert ended.code == 0, ended.output
        assert json.loads(ended.output) == RESULTS
        assert follower.commands() == before + COMMANDS


# ---- curl --------------------------------------------------------------------------------------------------


class CurlResult(NamedTuple):
    exit_code: int
    status: int
    http: str
    body: bytes


def curl(url, *options, stdin=b""):
    summary = ["--write-out", "%{stderr}%{http_code} %{http_version}"]
    arguments = [
        command("curl"),
        "--disable",
        "--silent",
        "--fail-with-body",
        *summary,
        *map(str, options),
        url,
    ]
    done = subprocess.run(arguments, input=stdin, capture_output=True, check=False)
    status, http = done.stderr.decode().split()
    return CurlResult(done.returncode, int(status), http, done.stdout)


@pytest.mark.parametrize(("option", "http"), [("--http1.1", "1.1"), ("--http2-prior-knowledge", "2")])
@pytest.mark.parametrize("port", FollowerUrls._fields)
def test_curl_calls_methods(follower, port, option, http):
    before = follower.commands()

    def post(path, body, *headers, kind="json"):
        options = [part for each in (f"Content-Type: application/{kind}", *headers) for part in ("-H", each)]
        result = curl(getattr(follower, port) + path, option, *options, "--data-binary", "@-", stdin=body)
        assert (result.http, result.exit_code) == (http, 0 if result.status == 200 else 22), result
        return result.status, json.loads(result.body) if kind == "json" else result.body

    for _ in range(2):
        keyed = post(SEND, b'{"short_name": "a"}', f"Idempotency-Key: curl-{port}-{http}")
        assert keyed == (200, {"size": str(before + 1), "shortName": "a"})
    large = json.dumps({"shortName": "x" * 1_200_000})  # above 1 MiB, curl sends Expect: 100-continue
    assert post(SEND, large.encode()) == (200, {"size": str(before + 2), **json.loads(large)})
    assert post(COUNT, gzip.compress(b"{}"), "Content-Encoding: gzip") == (200, {"size": str(before + 2)})
    assert post(COUNT, b"", kind="proto") == (200, Parcel(size=before + 2).SerializeToString())
    stream = post(FOLLOW, b'\0\0\0\0\x0a{"size":2}', kind="connect+json")
    assert stream == (200, b'\0\0\0\0\x0c{"size":"1"}\0\0\0\0\x0c{"size":"2"}\2\0\0\0\2{}')

    details = {"grpc-status-details-bin": b64encode(STATUS.SerializeToString()).decode()}
    status, error = post(SEND, json.dumps({"failCode": 5, "files": details}).encode())
    assert (status, error["code"]) == (404, "not_found")
    assert b64decode(error["details"][0]["value"] + "==") == STATUS.details[0].value
    status, error = post(COUNT, b'{"size": 1000000000}', "Connect-Timeout-Ms: 200")
    assert (status, error["code"]) == (504, "deadline_exceeded")
    status, error = post(SEND, b'{"sise": 1}')
    assert (status, error["code"], "sise" in error["message"]) == (400, "invalid_argument", True)
    assert curl(getattr(follower, port) + SEND, option, "--data", "{}").status == 415
    assert follower.commands() == before + 3


def test_curl_is_named_by_its_certificate_at_the_service_port(tmp_path):
    callers, strangers = Authority(tmp_path / "callers"), Authority(tmp_path / "strangers")
    with closing(LocalCluster(1, machine=NamedTill, tls=True)) as cluster:
        (address,) = add_service_ports(cluster, callers)
        cluster.start(timeout_s=TIMEOUT_S)

        def add(http, tls=None):
            identity = ["--cert", tls.cert_file, "--key", tls.key_file] if tls else []
            options = [f"--http{http}", "--cacert", cluster.certificates / "ca.crt", *identity]
            return curl(f"https://{address}{ADD}", *options, "--json", '{"cents": 1}')

        for cents, (http, name) in enumerate([("2", "ann"), ("1.1", "bob")], 1):
            for refused in (add(http), add(http, strangers.client(name))):
                assert (refused.exit_code != 0, refused.status) == (True, 0)
            result = add(http, callers.client(name))
            assert (result.status, result.http) == (200, http)
            response = json.loads(result.body)
            assert (int(response["cents"]), response["note"]) == (cents, name)


# ---- Chromium ----------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    if CHROMIUM is None:
        raise Unavailable("install the package chromium: apt-get install -y chromium")
    with Browser(tmp_path_factory.mktemp("profile")) as browser:
        yield browser


@pytest.fixture(scope="module")
def open_client(browser, site):
    """Returns a function that opens the page with Connect's web client at an origin."""
    modules = connect_modules()
    options = ["--bundle", "--global-name=client", "--external:@connectrpc/connect-node"]
    bundle = [modules / "esbuild" / "bin" / "esbuild", SCRIPT, *options, f"--outfile={site / 'client.js'}"]
    subprocess.run(bundle, env={"NODE_PATH": str(modules)}, check=True)
    (site / "client.html").write_text(
        '<!doctype html><meta charset="utf-8"><script src="client.js"></script>'
    )

    def open_at(origin):
        browser.open(f"{origin}/client.html")
        eventually(lambda: browser.run("return location.origin === $0 && 'client' in window", origin), "page")

    return open_at


@pytest.mark.parametrize("codec", ["json", "binary"])
def test_an_allowed_page_calls_the_service_port(follower, browser, open_client, allowed_origin, codec):
    before = follower.commands()
    open_client(allowed_origin)
    assert browser.run("return client.fromPage($0)", settings(follower.service, codec=codec)) == RESULTS
    assert follower.commands() == before + COMMANDS


def check_page_is_refused(browser, url):
    for codec in ("json", "binary"):
        kind, message = browser.run("return client.refusalFromPage($0)", settings(url, codec=codec))
        assert (kind, "fetch" in message) == ("ConnectError", True)
    # A browser sends these requests without a preflight, so the member itself must refuse them.
    script = """
        for (const body of ["{}", new Blob(["{}"]), new Blob([])])
            await fetch($0, { method: "POST", mode: "no-cors", body }).catch(() => {});
    """
    browser.run(script, url + SEND)


def test_a_foreign_page_runs_no_command(follower, browser, open_client, site):
    before = follower.commands()
    with web_server(site) as foreign_origin:
        open_client(foreign_origin)
        for url in follower:
            browser.complaints.clear()
            check_page_is_refused(browser, url)
            assert any("CORS" in each for each in browser.complaints)
    assert follower.commands() == before


def test_an_allowed_page_runs_no_command_at_the_client_port(follower, browser, open_client, allowed_origin):
    before = follower.commands()
    open_client(allowed_origin)
    check_page_is_refused(browser, follower.client)
    assert follower.commands() == before


def test_the_page_of_the_manual_shows_its_deposit(browser, site, allowed_origin, tmp_path):
    _, script = blocks("docs/services/call.md", begin="## A web page")
    shown = script.text.rpartition("// ")[2].strip()
    page = f'<script type="module">{script.text}document.body.textContent = JSON.stringify(account)</script>'
    options, environment = {"service-cors": allowed_origin}, release(tmp_path / "bank")
    with closing(LocalCluster(1, machine="bank:Bank", options=options, environment=environment)) as cluster:
        (address,) = add_service_ports(cluster)
        cluster.start(timeout_s=TIMEOUT_S)
        assert "127.0.0.1:2382" in page
        (site / "index.html").write_text(page.replace("127.0.0.1:2382", address))
        browser.open("about:blank")
        browser.open(allowed_origin)
        assert eventually(browser.text, "text on the page").strip() == shown
