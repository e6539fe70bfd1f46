"""The fast path, which answers simple commands without importing the full command line.

``quick.answer`` returns whether it has handled the line. test_loaded_modules.py compares the output of both
paths.
"""

import shlex
from random import Random

import pytest

from paxos_rsm.cli import quick
from paxos_rsm.net.addresses import DEFAULT_ENDPOINT
from paxos_rsm.net.builtin import lone_call
from paxos_rsm.net.services import path_of
from paxos_rsm.v1 import kv_pb2 as pb
from tests.campaigns.fuzz.values import blob, number
from tests.unit.cli.helpers import own_environment, run

FOUND = pb.RangeResponse(
    header={"revision": 7}, kvs=[{"key": b"a", "value": b"\xff\n", "version": 300, "lease": 5}], count=1
)


@pytest.fixture
def calls(monkeypatch):
    """Answers every call with FOUND. Returns a list that collects the endpoint and the key of each call."""
    made = []

    def call(host, port, method, request, timeout_s):
        made.append((f"{host}:{port}", pb.RangeRequest.FromString(request).key))
        return FOUND.SerializeToString()

    monkeypatch.setattr(lone_call, "call", call)
    monkeypatch.setattr("os.environ", own_environment())
    return made


def test_a_plain_get_takes_the_fast_path(calls, capfdbinary, monkeypatch):
    assert quick.answer(["get", "a"])
    assert quick.answer(["--endpoints", "http://N1:1", "get", "--print-value-only", "b"])
    monkeypatch.setitem(quick.os.environ, "PAXOS_RSM_ENDPOINTS", "n2:2")
    assert quick.answer(["get", "\udcff"])
    assert quick.answer(["get", "c", "--endpoints=n3:3"])
    assert calls == [(DEFAULT_ENDPOINT, b"a"), ("n1:1", b"b"), ("n2:2", b"\xff"), ("n3:3", b"c")]
    # Key and value of FOUND; the second call prints only the value.
    assert capfdbinary.readouterr().out == b"a\n\xff\n\n" + b"\xff\n\n" + 2 * b"a\n\xff\n\n"


def test_the_path_and_the_field_numbers_are_those_of_the_protos():
    assert path_of("KV/Range") == quick.RANGE
    assert quick.REQUEST_KEY == pb.RangeRequest.KEY_FIELD_NUMBER
    assert quick.ANSWER_KVS == pb.RangeResponse.KVS_FIELD_NUMBER
    assert (quick.KV_KEY, quick.KV_VALUE) == (pb.KeyValue.KEY_FIELD_NUMBER, pb.KeyValue.VALUE_FIELD_NUMBER)


def test_keys_and_values_of_any_size_are_encoded_and_decoded_as_protobuf_does(
    calls, capfdbinary, monkeypatch
):
    def call(host, port, method, request, timeout_s):
        assert request == pb.RangeRequest(key=kv.key).SerializeToString()
        return pb.RangeResponse(header={"revision": kv.version}, kvs=[kv], count=1).SerializeToString()

    monkeypatch.setattr(lone_call, "call", call)
    rng = Random(1)
    for _ in range(100):
        key, value = "k" + blob(rng).hex(), blob(rng)
        kv = pb.KeyValue(key=key.encode(), value=value, version=number(rng), lease=number(rng, -(2**63)))
        assert quick.answer(["get", key])
        assert capfdbinary.readouterr().out == kv.key + b"\n" + value + b"\n"


def test_the_version(capfd):
    for line in (["--version"], ["version"]):
        assert quick.answer(line)
        assert capfd.readouterr().out == run(*line).stdout


def test_everything_else_needs_the_full_command_line(calls, capfd, monkeypatch):
    lines = """get
        get ''
        get a b
        get a --rev 3
        --print-value-only get a
        get a --hex
        get -- -a
        get --help
        get a --endpoints
        get a --endpoints ''
        get a --endpoints n1:1 --endpoints=n2:1
        get a --endpoints https://n1:1
        get a --endpoints [::1]:1
        get a --endpoints n1
        get a --endpoints n1:0
        get a --endpoints n1:1,https://n2:2
        put a b
        del a
        version --help
        --version get"""
    for line in lines.splitlines():
        assert not quick.answer(shlex.split(line)), line

    # Other variables of ours may change the meaning of the command.
    for name in ("PAXOS_RSM_HEX", "PAXOS_RSM_GET_REV", "PAXOS_RSM_ENDPOINT", "_PAXOS_RSM_COMPLETE"):
        with monkeypatch.context() as patch:
            patch.setitem(quick.os.environ, name, "1")
            assert not quick.answer(["get", "a"]), name

    # A call that fails is left to the full command line, too.
    monkeypatch.setattr(lone_call, "call", lambda *_: None)
    assert not quick.answer(["get", "a"])
    assert not calls
    assert capfd.readouterr().out == ""


@pytest.mark.parametrize("has_terminal", [True, False])
def test_a_missing_folder_gets_the_hint_of_the_full_command_line(calls, monkeypatch, has_terminal):
    monkeypatch.setattr(lone_call, "call", lambda *_: b"")
    monkeypatch.setattr("os.isatty", lambda _: has_terminal)
    assert (quick.answer(["get", "app/"]), quick.answer(["get", "app"])) == (not has_terminal, True)
