"""A monitor that asks for the health over HTTPS, and closes each connection."""

import ssl
from contextlib import closing
from http.client import HTTPSConnection

import pytest

from paxos_rsm.testing import LocalCluster

pytestmark = pytest.mark.slow


def test_a_closed_connection_logs_no_warning():
    with LocalCluster(1, tls=True) as cluster:
        server, context = cluster["n1"], ssl.create_default_context(cafile=cluster.certificates / "ca.crt")
        for _ in range(3):
            with closing(HTTPSConnection("127.0.0.1", server.client_port, context=context)) as connection:
                connection.request("GET", "/livez")
                assert connection.getresponse().read() == b"ok\n"
        assert "logger=asyncio" not in server.log()
