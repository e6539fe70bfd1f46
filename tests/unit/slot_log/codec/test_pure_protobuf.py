"""A string field that is not UTF-8 makes a message malformed, on either implementation of protobuf."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

import paxos_rsm
from paxos_rsm.net.builtin.codes import RpcError, StatusCode
from paxos_rsm.net.services import path_of
from paxos_rsm.store.codec import decode_command
from paxos_rsm.store.machine.types import BAD_COMMAND

IMPLEMENTATION = "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION"
LATIN_1_NAME = b"\x0a\x04" + "café".encode("latin-1")
ROLE_ADD = b"\xba\x01\x06" + LATIN_1_NAME


async def test_a_command_or_request_with_invalid_text_is_refused(stage):
    assert decode_command(ROLE_ADD) == BAD_COMMAND
    with pytest.raises(RpcError) as raised:
        await stage.channel.unary(path_of("Auth/RoleAdd"), LATIN_1_NAME)
    assert raised.value.code is StatusCode.INVALID_ARGUMENT


def test_no_module_catches_only_the_error_of_the_c_extension():
    modules = Path(paxos_rsm.__file__).parent.rglob("*.py")
    imports = re.compile(rb"from google\.protobuf\.message import .*DecodeError")
    assert [path.name for path in modules if imports.search(path.read_bytes())] == ["protobuf.py"]


@pytest.mark.slow
def test_codecs_health_and_reflection_work_on_pure_python(request):
    unit = Path(__file__).parents[2]
    files = "store/test_codec.py", "store/test_plain_txn.py", "server/admin/test_health.py"
    tests = [unit / each for each in ("slot_log/codec", *files, "server/admin/test_reflection.py")]
    command = [
        sys.executable,
        "-m",
        "pytest",
        "-q",
        "-p",
        "no:cacheprovider",
        "-k",
        f"not {request.node.name}",
    ]
    environment = os.environ | {IMPLEMENTATION: "python"}
    done = subprocess.run([*command, *tests], env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
