"""Follows the guides on the callers of a service."""

import re
import shutil
import time
from contextlib import closing

import grpc
import httpx
import jwt
import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.services.bank import CHANNEL_OPTIONS, EXAMPLE, BankStub, copy_example, pb
from tests.integration.terminal import typed
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import ROOT, blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

PAGE = "docs/build/grpc-callers.md"
TOKENS = "## Check a token in a method"
FRONT = "docs/build/grpc-front.md"
CALLING = "docs/build/grpc-calling.md"


def test_the_service_port_and_the_front(tmp_path):
    copy_example(tmp_path)
    shutil.copy(EXAMPLE / "front.py", tmp_path)
    generate(tmp_path)
    owned, member, spend, spent = blocks(PAGE, end=TOKENS)
    front, with_token, spent_with_token = blocks(FRONT)
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        for file, _, text in (owned, spend, with_token):
            (tmp_path / file).write_text(reader.here(text))
        *certificates, server = typed(reader.here(member.text))
        reader.type(*certificates)
        # The page leaves the peer port at its default.
        process, output = reader.start(server + reader.here(" --listen-peer-urls http://127.0.0.1:2380"))
        eventually(lambda: "ready to serve" in output.read_text(), "member")
        reader.console(spent.text)

        reader.shell(front.text)
        reader.console(spent_with_token.text)

        secret, now = reader.environment["BANK_SECRET"], time.time()
        valid = jwt.encode({"sub": "the-subject", "exp": now + 3600}, secret)
        wrong = jwt.encode({"sub": "the-subject", "exp": now + 3600}, secret[::-1])
        expired = jwt.encode({"sub": "the-subject", "exp": now - 3600}, secret)
        with grpc.insecure_channel(reader.here("127.0.0.1:2384"), CHANNEL_OPTIONS) as channel:

            def deposit(token):
                metadata = [("authorization", f"Bearer {token}")] if token else []
                return BankStub(channel).Deposit(pb.DepositRequest(cents=1), TIMEOUT_S, metadata).cents

            for token in (None, wrong, expired):
                with pytest.raises(grpc.RpcError, match="token") as raised:
                    deposit(token)
                assert raised.value.code() == grpc.StatusCode.UNAUTHENTICATED
            assert deposit(valid) == 1

        reader.kill(process)  # so that no file disappears while it is read
        files = [output, *(tmp_path / "secured.paxos").rglob("*")]
        written = b"".join(each.read_bytes() for each in files if each.is_file())
        assert b"the-subject" in written
        # The token of with_token.py has the same first part.
        assert [part for part in valid.split(".") if part.encode() in written] == []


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
