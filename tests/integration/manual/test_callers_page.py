"""Follows the guides on the callers of a service."""

import re
import time
from contextlib import closing

import httpx
import jwt
import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.services.bank import copy_example
from tests.integration.terminal import typed
from tests.integration.waiting import eventually
from tests.manual import ROOT, blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

PAGE = "docs/build/grpc-callers.md"
TOKENS = "## Check a token in a method"
CALLING = "docs/build/grpc-calling.md"


def test_the_service_port(tmp_path):
    copy_example(tmp_path)
    generate(tmp_path)
    owned, member, spend, spent = blocks(PAGE, end=TOKENS)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        for file, _, text in (owned, spend):
            (tmp_path / file).write_text(reader.here(text))
        *certificates, server = typed(reader.here(member.text))
        reader.type(*certificates)
        # The page leaves the peer port at its default.
        _, output = reader.start(server + reader.here(" --listen-peer-urls http://127.0.0.1:2380"))
        eventually(lambda: "ready to serve" in output.read_text(), "member")
        reader.console(spent.text)


def test_a_method_checks_a_token(tmp_path):
    proto, code, member, votes = blocks(PAGE, begin=TOKENS)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        for file, _, text in (proto, code):
            (tmp_path / file).write_text(text)
        *preparation, server = typed(member.text)
        reader.shell("\n".join(preparation))
        urls = " --listen-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"
        _, output = reader.start(reader.here(server + urls))
        eventually(lambda: "ready to serve" in output.read_text(), "member")
        reader.console(votes.text)

        def post(method, secret):
            token = jwt.encode({"sub": "bob", "exp": time.time() + 3600}, secret)
            url = reader.here("http://127.0.0.1:2382/Poll/") + method
            headers = {"Authorization": f"Bearer {token}"}
            return httpx.post(url, json={"choice": "tea"}, headers=headers, trust_env=False, timeout=None)

        secret = reader.environment["POLL_SECRET"]
        assert post("Vote", secret).json() == {"voter": "bob"}
        assert post("Vote", secret[::-1]).status_code == 401
        assert post("Record", secret).json()["code"] == "unimplemented"


def test_curl_python_and_the_request_of_a_web_page(tmp_path):
    """tests/interop/test_connect_clients.py opens the page in a browser."""
    copy_example(tmp_path)
    generate(tmp_path)
    member, page = blocks(CALLING, begin="## A web page")
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.read(CALLING, end="## A web page")
        reader.stop_cluster()

        [server] = typed(reader.here(member.text))
        urls = " --listen-client-urls http://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"
        _, output = reader.start(server + reader.here(urls))
        eventually(lambda: "ready to serve" in output.read_text(), "member")
        [url] = re.findall('fetch\\("(.*?)"', reader.here(page.text))
        with httpx.Client(
            trust_env=False, timeout=None, headers={"Origin": "http://localhost:8000"}
        ) as browser:
            response = browser.post(url, json={"name": "ann", "cents": 1})
        assert response.headers["access-control-allow-origin"] == "http://localhost:8000"
        assert f"shows `{response.text.strip()}`" in (ROOT / CALLING).read_text("utf-8")
