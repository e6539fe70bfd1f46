"""Service ports for the members of a LocalCluster."""


def add_service_ports(cluster, callers=None):
    """Gives each member a service port from its next start on. Returns their addresses.

    With the CA ``callers``, the ports require its certificates. The cluster must then have TLS.
    """
    addresses = [f"127.0.0.1:{port}" for port in cluster._ports.take(len(cluster))]
    for server, address in zip(cluster, addresses, strict=True):
        server.flags += ["--listen-service-urls", f"{'https' if callers else 'http'}://{address}"]
        if callers:
            server.flags += ["--service-trusted-ca-file", str(callers.file)]
    return addresses
