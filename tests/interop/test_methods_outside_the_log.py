"""gRPC's interoperability cases, with real clients, against a member that runs interop_machine.py."""

import shutil

import pytest

from paxos_rsm.testing.local.cluster import LocalCluster
from tests.interop.conftest import CLIENTS, FOLDER, run_client
from tests.interop.programs import ROOT
from tests.support.protos import generate

KINDS_OF_CALL = "empty_unary large_unary client_streaming server_streaming ping_pong empty_stream"
METADATA = "custom_metadata metadata_with_blanks"
STATUS = "status_code_and_message special_status_message unimplemented_method unimplemented_service"
ENDS = "cancel_after_begin cancel_after_first_response timeout_on_sleeping_server"
CASES = f"{KINDS_OF_CALL} client_compressed_unary {METADATA} {STATUS} {ENDS}".split()


@pytest.fixture(scope="module")
def member(tmp_path_factory):
    folder = tmp_path_factory.mktemp("interop")
    for name in ("echo.proto", "test_service.proto", "interop_machine.py"):
        shutil.copy(FOLDER / name, folder)
    generate(folder)
    environment = {"PYTHONPATH": f"{folder}:{ROOT}"}
    with LocalCluster(1, machine="interop_machine:Interop", environment=environment) as cluster:
        cluster.wait_for_leader(everyone=True)
        yield cluster["n1"]


@pytest.mark.parametrize("client", CLIENTS)
async def test_the_cases_for_calls_metadata_and_status(client, member):
    ended = await run_client(client, str(member.endpoint), *CASES)
    assert (ended.code, ended.output) == (0, "")
