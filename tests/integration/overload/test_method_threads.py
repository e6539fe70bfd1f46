"""Many calls of methods outside the log, at a leader with little memory."""

import re
from contextlib import ExitStack
from pathlib import Path

import grpc
import pytest

from paxos_rsm.net.builtin.limits import KIB, MIB
from paxos_rsm.testing.local.cluster import server_command
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.integration.waiting import TIMEOUT_S, status_now
from tests.support.desk import BusyDesk, DeskStub, Slip
from tests.support.forms import long_only

OPEN, UNREAD, UPLOADS, CHUNKS, CHUNK_BYTES = 1000, 100, 40, 5, 1_000_000
CAP_BYTES = 1024 * MIB
"""Maximum bytes of a member's heap and stacks."""
REFUSED = grpc.StatusCode.RESOURCE_EXHAUSTED


def failure_of(function, *arguments):
    try:
        function(*arguments)
    except grpc.RpcError as error:
        return error.code()
    return None


@long_only
@pytest.mark.parametrize(("stack_bytes", "all_fit"), [(256 * KIB, True), (8 * MIB, False)])
def test_open_calls_unread_streams_and_uploads_leave_the_leader_alone(
    new_cluster, tell, stack_bytes, all_fit
):
    limits = f"ulimit -d {CAP_BYTES // KIB} && ulimit -s {stack_bytes // KIB}"
    cluster = new_cluster(
        3, machine=BusyDesk, command=["sh", "-c", f'{limits} && exec "$@"', "sh", *server_command()]
    )
    cluster.start(timeout_s=TIMEOUT_S)
    leader = cluster[cluster.wait_for_leader(TIMEOUT_S, everyone=True)]
    ballot, chunk = status_now(leader).ballot, Slip(text="x" * CHUNK_BYTES)
    with ExitStack() as stack:

        def connect():
            """Without probes, the windows stay small, so that unread responses stay at the member."""
            options = [*CHANNEL_OPTIONS, ("grpc.http2.bdp_probe", 0), ("grpc.use_local_subchannel_pool", 1)]
            return DeskStub(stack.enter_context(grpc.insecure_channel(leader.endpoint, options)))

        desk = connect()
        streams, failures = [], []
        for _ in range(UNREAD):  # the member may reset these later, to stay within its memory for clients
            streams.append(connect().Down(Slip(number=CHUNK_BYTES)))
            failures.append(failure_of(next, streams[-1]))
        streams += [desk.Both(iter(())) for _ in range(OPEN)]
        failures += [failure_of(next, each) for each in streams[UNREAD:]]
        uploads = [connect().Up.future(iter([chunk] * CHUNKS)) for _ in range(UPLOADS)]
        whole = sum(not each.exception() and each.result().number == CHUNKS * CHUNK_BYTES for each in uploads)
        assert set(failures) == ({None} if all_fit else {None, REFUSED})
        assert whole == UPLOADS or not all_fit
        assert failure_of(next, desk.Both(iter(()))) == REFUSED or not all_fit
        assert desk.Drop(Slip(text="a"), timeout=TIMEOUT_S).number == 1
        peak_kib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{leader.pid}/status").read_text())[1])
        tell(
            f"stacks of {stack_bytes // KIB} KiB: {failures.count(None)} open calls and {whole} uploads, "
            f"with a peak of {peak_kib // KIB} MiB"
        )
        assert (status_now(leader).role, status_now(leader).ballot) == ("leader", ballot)
        assert leader.terminate(TIMEOUT_S) == 0
    assert "MemoryError" not in leader.log()
