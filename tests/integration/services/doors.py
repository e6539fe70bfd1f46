"""The settings and certificates of a server with TLS and a service port."""

from contextlib import asynccontextmanager

from paxos_rsm import ServerConfig
from paxos_rsm.net.builtin.channel import Channel, ChannelOptions
from paxos_rsm.net.builtin.codes import RpcError
from tests.integration.waiting import TIMEOUT_S
from tests.support.certificates import Authority
from tests.support.till import ADD, Entry


class Doors:
    def __init__(self, folder, ports):
        self.admins, self.callers = Authority(folder / "admins"), Authority(folder / "callers")
        self.client, self.peer, self.service = (f"127.0.0.1:{port}" for port in ports)
        files = self.admins.server()
        own = {"cert_file": files.cert_file, "key_file": files.key_file, "trusted_ca_file": self.admins.file}
        self.config = ServerConfig(
            data_dir=str(folder / "data"),
            listen_client_urls=(f"https://{self.client}",),
            listen_peer_urls=(f"https://{self.peer}",),
            listen_service_urls=(f"https://{self.service}",),
            service_trusted_ca_file=str(self.callers.file),
            **{f"{side}{name}": str(file) for name, file in own.items() for side in ("", "peer_")},
        )

    def tls(self, name):
        authority = self.admins if name == "root" else self.callers
        return authority.client(name, ca_file=self.admins.file).for_client()

    @asynccontextmanager
    async def channel(self, address, name):
        channel = Channel(address, ChannelOptions(tls=self.tls(name)))
        try:
            yield channel
        finally:
            await channel.close()

    async def call(self, address, name, path=ADD, metadata=()):
        """Returns the caller and the cents in the response, or the name of the status."""
        async with self.channel(address, name) as channel:
            try:
                response = await channel.unary(path, b"\x08\x01", metadata=metadata, timeout_s=TIMEOUT_S)
            except RpcError as error:
                return error.code.name
        return Entry.FromString(response).note, Entry.FromString(response).cents
