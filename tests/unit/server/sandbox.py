"""A directory and free ports for a real server in the test's process."""

from paxos_rsm.config import ServerConfig, Tuning


class Sandbox:
    """A temporary directory and free ports. ``config()`` returns the settings of a single server on new ports."""

    def __init__(self, directory, ports):
        self.directory = directory
        self.ports = ports

    def config(self, **more):
        client, peer = self.ports.take(2)
        return ServerConfig(
            name="n1",
            data_dir=str(self.directory / "n1"),
            listen_client_urls=(f"http://127.0.0.1:{client}",),
            listen_peer_urls=(f"http://127.0.0.1:{peer}",),
            tuning=Tuning(
                tick_ms=5,
                heartbeat_ms=10,
                election_timeout_ms=400,
                shutdown_grace_ms=2_000,
                log_segment_bytes=4 << 20,
            ),
            **more,
        )
