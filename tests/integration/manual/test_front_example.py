"""Runs examples/bank/front.py, from which docs/reference/services.md quotes, against a member with TLS."""

import json
import secrets
import shutil
import time
from contextlib import closing

import grpc
import jwt
import pytest

from paxos_rsm.testing import PortHolder
from tests.integration.manual.reader import Reader
from tests.integration.services.bank import CHANNEL_OPTIONS, BankStub, pb
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import ROOT
from tests.support.protos import generate

pytestmark = pytest.mark.manual

MEMBER = """\
paxos-rsm server --machine bank:Bank --data-dir bank.paxos \
--cert-file certs/127.0.0.1.crt --key-file certs/127.0.0.1.key --trusted-ca-file certs/ca.crt \
--listen-client-urls https://127.0.0.1:2379 --listen-peer-urls http://127.0.0.1:2380"""
ADMINISTRATOR = """\
export PAXOS_RSM_ENDPOINTS=https://127.0.0.1:2379 PAXOS_RSM_CACERT=certs/ca.crt
export PAXOS_RSM_CERT=certs/root.crt PAXOS_RSM_KEY=certs/root.key"""


def test_the_front_checks_tokens_and_keeps_them_out_of_the_log(tmp_path):
    shutil.copytree(ROOT / "examples/bank", tmp_path, dirs_exist_ok=True)
    generate(tmp_path)
    key, other = ({"kty": "oct", "k": secrets.token_urlsafe()} for _ in range(2))
    now = time.time()
    valid = jwt.encode({"sub": "the-subject", "exp": now + 3600}, jwt.PyJWK(key))
    wrong = jwt.encode({"sub": "the-subject", "exp": now + 3600}, jwt.PyJWK(other))
    expired = jwt.encode({"sub": "the-subject", "exp": now - 3600}, jwt.PyJWK(key))
    with PortHolder() as holder, closing(Reader(tmp_path, holder.take_row(6)[0])) as reader:
        reader.type("paxos-rsm cert 127.0.0.1 --user root")
        member, output = reader.start(reader.here(MEMBER))
        eventually(lambda: "ready to serve" in output.read_text(), "member")
        reader.shell(ADMINISTRATOR)
        reader.environment["BANK_KEY"] = json.dumps(key)
        address = reader.here("127.0.0.1:2384")
        _, front_output = reader.start(f"python front.py {address}")
        eventually(lambda: "listening" in front_output.read_text(), "front")

        with grpc.insecure_channel(address, CHANNEL_OPTIONS) as channel:

            def deposit(token):
                metadata = [("authorization", f"Bearer {token}")] if token else []
                return BankStub(channel).Deposit(pb.DepositRequest(name="ann", cents=1), TIMEOUT_S, metadata)

            for token in (None, wrong, expired):
                with pytest.raises(grpc.RpcError, match="token") as raised:
                    deposit(token)
                assert raised.value.code() == grpc.StatusCode.UNAUTHENTICATED
            assert deposit(valid).cents == 1

        reader.kill(member)  # so that no file disappears while it is read
        files = [output, *(tmp_path / "bank.paxos").rglob("*")]
        written = b"".join(each.read_bytes() for each in files if each.is_file())
        assert b"the-subject" in written
        assert [part for part in valid.split(".") if part.encode() in written] == []
