"""HTTP clients that ask a member with little memory for large JSON responses, and never read them."""

import json
import math
import re
import socket
from contextlib import ExitStack
from itertools import count
from pathlib import Path

import httpx
import pytest
from h2.connection import H2Connection
from h2.settings import SettingCodes

from paxos_rsm.net.builtin.limits import KIB, MIB
from paxos_rsm.testing.local.cluster import server_command
from tests.integration.services.service_ports import add_service_ports
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.support.parcels import COUNT, SEND, Parcels

CALLS = 150
RESPONSE_BYTES = 3_000_000
CAP_BYTES = 400 * MIB
"""Maximum bytes of the member's heap and stacks. That is less than the responses alone."""
WINDOW_BYTES = 2**30
REQUEST = json.dumps({"replyBytes": RESPONSE_BYTES}).encode()


def http1():
    head = f"POST {COUNT} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
    return f"{head}Content-Length: {len(REQUEST)}\r\n\r\n".encode() + REQUEST


def http2(calls, *, has_window):
    """With a window, the responses wait for the socket. Without one, they wait for flow control."""
    connection = H2Connection()
    connection.initiate_connection()
    if has_window:
        connection.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES})
        connection.increment_flow_control_window(WINDOW_BYTES)
    headers = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": COUNT}
    for stream_id in range(1, 2 * calls, 2):
        connection.send_headers(stream_id, [*headers.items(), ("content-type", "application/json")])
        connection.send_data(stream_id, REQUEST, end_stream=True)
    return connection.data_to_send()


CONNECTIONS = {
    "HTTP/1.1": [http1()] * CALLS,
    "HTTP/2, many connections": [http2(1, has_window=True)] * CALLS,
    "HTTP/2, one connection": [http2(CALLS, has_window=True)],
    "HTTP/2, one connection without a window": [http2(CALLS, has_window=False)],
}
"""The bytes to send on each connection."""


def peak_mib(server):
    return int(re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{server.pid}/status").read_text())[1]) // KIB


@pytest.mark.parametrize("clients", CONNECTIONS)
def test_unread_responses_do_not_end_the_member(new_cluster, clients, tell):
    command = ["sh", "-c", f'ulimit -d {CAP_BYTES // KIB} && exec "$@"', "sh", *server_command()]
    cluster = new_cluster(1, machine=Parcels, command=command)
    (server,), (address,) = cluster, add_service_ports(cluster)
    cluster.start(timeout_s=TIMEOUT_S)
    host, _, port = address.rpartition(":")
    idle_mib, sizes = peak_mib(server), count(1)

    def has_handled_all():
        """Also checks that another client's command succeeds."""
        server.raise_if_ended()
        assert other.post(SEND, json={}).json() == {"size": str(next(sizes))}
        page = other.get(f"http://{server.endpoint}/metrics").text
        handled = re.findall(r'^grpc_server_handled_total{.*"Count".*} (\S+)$', page, re.MULTILINE)
        return sum(map(float, handled)) == CALLS

    with (
        httpx.Client(base_url=f"http://{address}", trust_env=False, timeout=None) as other,
        ExitStack() as stack,
    ):
        for data in CONNECTIONS[clients]:
            connection = stack.enter_context(socket.socket())
            # A large buffer would take the whole response from the member.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * KIB)
            connection.connect((host, int(port)))
            connection.sendall(data)
        eventually(has_handled_all, "end of all calls", timeout_s=math.inf)
        # The member converts large responses in their order, so this one is the last.
        large = other.post(COUNT, json={"replyBytes": RESPONSE_BYTES})
        assert len(large.json()["shortName"]) == RESPONSE_BYTES
        tell(f"{CALLS} unread responses, {clients}: from {idle_mib} MiB to a peak of {peak_mib(server)} MiB")
    assert server.terminate(TIMEOUT_S) == 0
    assert "MemoryError" not in server.log()
