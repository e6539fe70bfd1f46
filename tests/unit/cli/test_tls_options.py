"""The options for TLS: which connections use them, and one line for what is wrong.

``refused`` runs a command that must exit with ``code`` (default: 128, bad usage), and returns its error.
"""

import asyncio
import ssl

import pytest

from paxos_rsm.cli.options import GlobalOptions
from paxos_rsm.errors import ConfigError
from paxos_rsm.testing import InProcessCluster
from tests.unit.cli.helpers import refused, run
from tests.unit.client.taps import Tap


@pytest.mark.slow
def test_which_connections_use_tls(authority):
    """An endpoint without a scheme uses TLS only with a CA file or --insecure-transport=false."""
    for options, endpoints in (
        ({}, ("a:1", "b:1", "https://c:1")),
        ({"insecure_skip_tls_verify": True}, ("a:1", "b:1", "https://c:1")),
        ({"ca_file": str(authority.file)}, ("https://a:1", "b:1", "https://c:1")),
        ({"insecure_transport": False}, ("https://a:1", "b:1", "https://c:1")),
    ):
        settings = GlobalOptions(("a:1", "http://b:1", "https://c:1"), **options)
        settings.prepare_endpoints()
        assert settings.endpoints == endpoints
        mode = ssl.CERT_NONE if "insecure_skip_tls_verify" in options else ssl.CERT_REQUIRED
        context = settings.endpoints[2].tls
        assert getattr(context, "_current", context).verify_mode is mode


@pytest.mark.slow
def test_a_file_that_cannot_be_used(tmp_path):
    missing = tmp_path / "no.crt"
    assert refused("get", "k", "--cacert", str(missing)) == (
        f"Error: cannot read {missing}: No such file or directory\n"
    )
    assert "without its certificate" in refused("get", "k", env={"PAXOS_RSM_KEY": str(missing)})
    with pytest.raises(ConfigError):
        GlobalOptions(cert_file=str(missing)).prepare_endpoints()


@pytest.fixture
async def server(authority):
    """A server whose client port needs TLS and a client certificate."""
    async with InProcessCluster(1) as cluster:
        tap = Tap(cluster["n1"]._server)
        await tap.start(authority.server(ca_file=authority.file).for_server())
        yield tap
        await tap.stop()


@pytest.mark.slow
async def test_a_command_works_with_tls_and_each_wrong_setting_is_explained(authority, server):
    client = authority.client()
    env = {
        "PAXOS_RSM_ENDPOINTS": server.endpoint,
        "PAXOS_RSM_CACERT": str(client.ca_file),
        "PAXOS_RSM_CERT": str(client.cert_file),
        "PAXOS_RSM_KEY": str(client.key_file),
        "PAXOS_RSM_DIAL_TIMEOUT": "1000s",
        "PAXOS_RSM_COMMAND_TIMEOUT": "1000s",
    }
    assert (await asyncio.to_thread(run, "put", "k", "v", env=env)).output == "OK\n"
    for changed, words in (
        (
            {"PAXOS_RSM_ENDPOINTS": f"http://{server.endpoint}"},
            "it speaks TLS; connect with https:// in front of its address",
        ),
        (
            {"PAXOS_RSM_CACERT": str(client.cert_file)},
            f"Error: no server can be used: https://{server.endpoint}: no trusted CA has signed its "
            "certificate; pass the certificate of its CA as the CA file\n",
        ),
        (
            {"PAXOS_RSM_CERT": "", "PAXOS_RSM_KEY": ""},
            "it accepts only clients with a certificate; give a certificate and its key",
        ),
    ):
        assert words in await asyncio.to_thread(refused, "get", "k", code=1, env=env | changed)
