"""The requests of the web page with a client certificate, with signed tokens, and behind a reverse proxy.

These tests send a browser's headers themselves, so they need no browser. ``test_web_page_logins.py`` uses a real one.
"""

import json
import re
import ssl
from contextlib import closing, contextmanager
from functools import partial
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urljoin, urlsplit

import jwt
import pytest

from paxos_rsm import Client
from tests.integration.clients import DEADLINE_S
from tests.integration.monitoring.page_users import (
    PASSWORD,
    enable_access_control,
    encoded,
    post,
    signing_option,
)
from tests.integration.monitoring.reverse_proxy import reverse_proxy
from tests.support.certificates import Authority

DIARY = encoded(b"ann/diary")


class PageRequests:
    """Sends requests as the page at ``url`` does. ``name`` replaces the host in the headers, as a DNS name would."""

    def __init__(self, url, tls=None, name=None):
        self.url = url
        self.tls = tls
        parts = urlsplit(url)
        self.address = parts.netloc
        self.host = f"{name}:{parts.port}" if name else self.address
        self.origin = f"{parts.scheme}://{self.host}"
        self.token = ""

    @contextmanager
    def response(self, path, body=None):
        headers = {"Host": self.host}
        if self.token:
            headers["Authorization"] = self.token
        if body is not None:
            headers["Content-Type"] = "text/plain;charset=UTF-8"
        if body is not None or path.endswith(".js"):
            headers["Origin"] = self.origin
        connect = partial(HTTPSConnection, context=self.tls) if self.tls else HTTPConnection
        with closing(connect(self.address)) as connection:
            method = "GET" if body is None else "POST"
            connection.request(method, urlsplit(urljoin(self.url, path)).path, body, headers)
            with connection.getresponse() as response:
                yield response

    def status(self, path, **request):
        with self.response(path, json.dumps(request) if request else None) as response:
            return response.status

    def read(self, path, **request):
        with self.response(path, json.dumps(request) if request else None) as response:
            text = response.read().decode()
        assert response.status == 200, text
        return text

    def ask(self, path, **request):
        return json.loads(self.read(path, **request))

    def log_in(self, name):
        self.token = ""
        self.token = self.ask("v3/auth/authenticate", name=name, password=PASSWORD)["token"]


def loads_its_files(page):
    files = re.findall(r'(?:href|src)="([^"#]+)"', page.read(""))
    assert "ui/main.js" in files
    for file in files:
        page.read(file)


def works_for_ann(page):
    """Reads the overview, saves a key and reads its history, all with Ann's rights only."""
    assert page.ask("overview")["user"] == "ann"
    assert page.ask("v3/auth/user/get", name="ann")["roles"] == ["ann"]
    (seen,) = page.ask("v3/kv/range", key=DIARY)["kvs"]
    is_unchanged = {"key": DIARY, "target": "MOD", "result": "EQUAL", "mod_revision": seen["mod_revision"]}
    put = {"request_put": {"key": DIARY, "value": encoded(b"edited")}}
    assert page.ask("v3/kv/txn", compare=[is_unchanged], success=[put])["succeeded"]

    # The response of a watch never ends, so each line must arrive by itself.
    watch = {"create_request": {"key": DIARY, "start_revision": int(seen["mod_revision"]) + 1}}
    with page.response("v3/watch", json.dumps(watch)) as lines:
        events = next(filter(None, (json.loads(line)["result"].get("events") for line in lines)))
    assert events[0]["kv"]["value"] == encoded(b"edited")

    assert page.status("v3/kv/range", key=encoded(b"private/plan")) == 403
    assert page.status("log") == 403


def needs_a_login(page):
    with page.response("overview") as response:
        assert response.status != 200
        # errors.js opens the login for these texts.
        assert re.search(rb"user name is empty|invalid auth token|auth store is old", response.read())


def test_a_client_certificate_gives_the_page_the_rights_of_its_user(new_cluster):
    cluster = new_cluster(1, tls=True)
    authority = Authority(cluster.certificates)
    (server,) = cluster
    server.flags += ["--client-cert-auth", "--trusted-ca-file", str(authority.file)]
    server.start()
    with Client([server.endpoint], tls=authority.client("root"), timeout_s=DEADLINE_S) as kv:
        kv.put("started", "")

    def page_of(name):
        context = ssl.create_default_context(cafile=authority.file)
        if name:
            context.load_cert_chain(authority.client(name).cert_file, authority.client(name).key_file)
        return PageRequests(f"https://127.0.0.1:{server.client_port}/", context)

    root, ann = page_of("root"), page_of("ann")
    enable_access_control(partial(post, root.address, tls=root.tls))
    loads_its_files(ann)
    works_for_ann(ann)
    assert root.ask("log")["entries"]

    # The browser presents the certificate for other pages, too.
    ann.origin = "https://other.example"
    assert ann.status("v3/kv/range", key=DIARY) == 403
    with pytest.raises(OSError):
        page_of(None).read("")


def test_a_signed_token_works_at_every_server_until_it_ends(new_cluster, tmp_path):
    cluster = new_cluster(2, options={"auth-token": signing_option(tmp_path)})
    cluster.start()
    page, other = (PageRequests(f"http://{address}/") for address in cluster.endpoints)
    enable_access_control(partial(post, page.address))
    loads_its_files(page)
    needs_a_login(page)
    page.log_in("ann")
    claims = jwt.decode(page.token, (tmp_path / "jwt.pub").read_text(), algorithms=["ES256"])
    assert claims["username"] == "ann"
    works_for_ann(page)
    other.token = page.token
    other.ask("v3/kv/range", key=DIARY)
    works_for_ann(other)

    # A token ends with its time, and with any change of the users.
    other.token = jwt.encode({**claims, "exp": 1}, (tmp_path / "jwt.key").read_text(), "ES256")
    needs_a_login(other)
    token = post(page.address, "auth/authenticate", name="root", password=PASSWORD)["token"]
    post(page.address, "auth/role/add", token, name="new")
    needs_a_login(page)
    page.log_in("ann")
    works_for_ann(page)


def test_the_page_works_in_a_folder_of_a_proxy_whose_name_the_server_knows(new_cluster):
    cluster = new_cluster(1, options={"host-whitelist": "*,proxy.example"})
    cluster.start()
    (upstream,) = cluster.endpoints
    enable_access_control(partial(post, upstream))
    with reverse_proxy(upstream, "/paxos/") as address:
        page = PageRequests(f"http://{address}/paxos/", name="proxy.example")
        loads_its_files(page)
        needs_a_login(page)
        page.log_in("ann")
        works_for_ann(page)

        page.origin = page.origin.replace("http:", "https:")  # the proxy ends TLS
        works_for_ann(page)
        page.origin = "https://other.example"
        assert page.status("v3/kv/range", key=DIARY) == 403

        with PageRequests(page.url, name="unknown.example").response("overview") as response:
            assert response.status == 421
            assert b"--host-whitelist" in response.read()
