"""Writes ``data.tar.xz``. It ran once, in the root of this repository, with release 0.2.0 first on the path::

    PYTHONSAFEPATH=1 PYTHONPATH=CHECKOUT_OF_THE_RELEASE python tests/compatibility/object_log/record.py

Never record the data again with later code: that would hide the changes that the data must find.
"""

import json
import sys
import tarfile
import tempfile
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
ROOT = FOLDER.parents[2]
if __name__ == "__main__":
    import paxos_rsm  # the release, before the root of this repository is on the path

    RELEASE = Path(paxos_rsm.__file__).parents[1]
    sys.path.insert(0, str(ROOT))

from paxos_rsm import Compare, Op  # noqa: E402
from paxos_rsm.objects import Folder  # noqa: E402
from paxos_rsm.objects.definition import definition_of  # noqa: E402
from paxos_rsm.testing import LocalCluster  # noqa: E402
from tests.compatibility.object_log.classes import RECORDED_FEE, YEARS_S, Cart, Refused, Shop  # noqa: E402
from tests.integration.command_line import printed  # noqa: E402
from tests.integration.raw import RawSession  # noqa: E402
from tests.integration.waiting import eventually  # noqa: E402

OBJECTS = (f"shop={Shop.__module__}:Shop", f"carts/={Cart.__module__}:Cart")
CALLS = (
    *[("shop", "add", 6)] * 2,
    *[("shop", "last_stop")] * 2,
    *[("shop", "describe", as_float) for as_float in (False, True)],
    *[("shop", "pay", amount) for amount in (100, -100)],
    ("shop", "visit"),
    ("shop", "set_euros", 3),
    ("shop", "set_age", 3),
    *[("shop", "divide", 7, digits) for digits in (3, 0)],
    *[("shop", name, levels) for name in ("descend", "try_to_descend") for levels in (5_000, 12_000)],
    *[("shop", "draw")] * 2,
    ("shop", "set_timers"),
    *[("shop", "reserve", seconds) for seconds in (0.01, YEARS_S)],
    *[("carts/kept", "put", "bolt", count) for count in (2, 3, -100)],
    ("carts/kept", "abandon", YEARS_S),
    ("carts/abandoned", "put", "nut", 1),
    ("carts/abandoned", "abandon", 0),
    ("carts/deleted", "put", "nut", 1),
)
RINGS = 4
"""Timers and leases that end in one round."""


def encoded(name, method, *arguments):
    cls = Shop if name == "shop" else Cart
    return b"\0%s\0%s" % (name.encode(), definition_of(cls).methods[method].call(arguments, {}))


def state(client):
    """Returns everything that the objects and the store contain."""
    carts = client.object(Folder, "carts/").names()
    return {
        "shop": client.object(Shop, "shop").state(),
        "carts": {name: client.object(Cart, f"carts/{name}").state() for name in carts},
        "keys": [f"{kv.key!r} = {kv.value!r} at {kv.mod_revision}" for kv in client.range(prefix="")],
    }


def run_round(cluster, client):
    """Makes all calls. Returns the session of CALLS, whose answers the server still keeps."""
    shop, cart, carts = (
        client.object(*each) for each in ((Shop, "shop"), (Cart, "carts/kept"), (Folder, "carts/"))
    )
    rings, calls = shop.rings(), [encoded(*call) for call in CALLS]
    with RawSession(cluster["n1"].endpoint) as session:
        session.open()
        session.submit(*calls)
        answers = session.results(len(calls))
    with shop.lease(Shop.reserve, 0.6) as lease:
        renewed = cluster["n1"].status().applied_slot + 3
        eventually(lambda: cluster["n1"].status().applied_slot > renewed, "renewal")
        assert lease.alive
    carts.delete("deleted")
    draw = Op.call(shop, Shop.draw)
    client.txn([], [Op.put("order", "placed"), draw, draw, Op.call(cart, Cart.put, "screw", 1)])
    client.txn([Compare.missing("order")], [draw], [Op.put("order", "exists")])
    try:
        client.txn([], [Op.put("order", "undone"), draw, Op.call(cart, Cart.put, "screw", -100)])
    except Refused:
        client.put("refused", "yes")
    eventually(lambda: shop.rings() == rings + RINGS and carts.names() == ["kept"], "timers")
    pairs = [[call.hex(), answer.hex()] for call, answer in zip(calls, answers, strict=True)]
    return {"session": session.session, "calls": pairs}


def record(directory, *, has_snapshot):
    environment = {"PYTHONPATH": f"{RELEASE}:{ROOT}", "PYTHONSAFEPATH": "1", RECORDED_FEE: "1"}
    options = {"log-segment-bytes": 64 << 10}
    with LocalCluster(1, directory=directory, environment=environment, options=options) as cluster:
        # A server accepts `stamped` and `age` only if its cluster may already use the class.
        server = cluster["n1"]
        cluster.start()
        with cluster.client() as client:
            client.put("founded", "yes")
        server.kill()
        (server.data_dir / "machine").unlink(missing_ok=True)
        server.flags += ["--object", ",".join(OBJECTS)]
        cluster.start()
        with cluster.client() as client:
            client.object(Shop, "shop").draw()
            sessions = [run_round(cluster, client)]
            if has_snapshot:
                printed(cluster, "snapshot", "take")
            sessions.append(run_round(cluster, client))
            expected = {"release": server.status().version, "sessions": sessions, "state": state(client)}
        server.kill()
    server.log_path.unlink()
    expected["members"] = server.flags[server.flags.index("--initial-cluster") + 1]
    (directory / "expected.json").write_text(json.dumps(expected, indent=1))


def anonymous(member):
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return member


def main():
    with tempfile.TemporaryDirectory() as data:
        record(Path(data, "log"), has_snapshot=False)
        record(Path(data, "snapshot"), has_snapshot=True)
        with tarfile.open(FOLDER / "data.tar.xz", "w:xz") as tar:
            tar.add(data, ".", filter=anonymous)


if __name__ == "__main__":
    main()
