"""Follows the guide on the callers of a service."""

import shutil
import time
from contextlib import closing

import grpc
import jwt
import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.services.bank import CHANNEL_OPTIONS, EXAMPLE, BankStub, copy_example, pb
from tests.integration.terminal import typed
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import blocks
from tests.support.protos import generate

pytestmark = pytest.mark.manual

PAGE = "docs/build/grpc-callers.md"


def test_the_service_port_and_the_front(tmp_path):
    copy_example(tmp_path)
    shutil.copy(EXAMPLE / "front.py", tmp_path)
    generate(tmp_path)
    owned, member, spend, spent, front, with_token, spent_with_token = blocks(PAGE)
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
