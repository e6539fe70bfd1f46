"""Writes ``three.tar.xz``. It ran once, in the root of this repository, with release 0.2.0 first on the path::

    PYTHONSAFEPATH=1 PYTHONPATH=CHECKOUT_OF_THE_RELEASE:. python tests/compatibility/object_log/record_three.py

The archive has three killed members. The third has missed the last commands. Never record it again with later code.
"""

import tarfile
import tempfile
from pathlib import Path

from paxos_rsm import Client
from paxos_rsm.testing import LocalCluster
from tests.compatibility.object_log.classes import Cart

ARCHIVE = Path(__file__).resolve().with_name("three.tar.xz")
CARTS = {"cart": f"{Cart.__module__}:Cart", "carts/": f"{Cart.__module__}:Cart"}
NAMES = ("cart", "carts/ann")


def put_bolts(endpoints, count):
    with Client(endpoints) as client:
        for name in NAMES:
            client.object(Cart, name).put("bolt", count)


def record(directory):
    options = {"log-segment-bytes": 64 << 10, "object": ",".join(map("=".join, CARTS.items()))}
    with LocalCluster(3, directory=directory, options=options) as cluster:
        if not (version := cluster["n1"].status().version).startswith("0.2.0"):
            raise SystemExit(f"the servers have release {version}, not 0.2.0")
        put_bolts(cluster.endpoints, 1)
        cluster["n3"].kill()
        put_bolts([cluster["n1"].endpoint, cluster["n2"].endpoint], 10)
        cluster.kill()
    for server in cluster:
        server.log_path.unlink()
    (directory / "initial-cluster").write_text(server.flags[server.flags.index("--initial-cluster") + 1])


def anonymous(member):
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


def main():
    with tempfile.TemporaryDirectory() as data:
        record(Path(data))
        with tarfile.open(ARCHIVE, "w:xz") as tar:
            tar.add(data, ".", filter=anonymous)


if __name__ == "__main__":
    main()
