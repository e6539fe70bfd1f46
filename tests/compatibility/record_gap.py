"""Writes the archive of a store whose revision has jumped at a restore.

The data directory ``log`` has the jump only in its log. ``snapshot`` and ``backup`` have it in their state.
``NAME.txt`` describes the store in each.
"""

import tempfile
from pathlib import Path

from paxos_rsm import Client
from tests.compatibility.servers import pack, servers
from tests.compatibility.stores import contents, fill, fill_more
from tests.integration.clients import DEADLINE_S
from tests.integration.command_line import printed
from tests.integration.waiting import status_now

GAP_ARCHIVE = "store-gap.tar.xz"


def record_gap(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch, tempfile.TemporaryDirectory() as name:
        data, earlier = Path(name), Path(scratch, "backup")
        with (
            servers(Path(scratch, "store")) as cluster,
            Client(cluster.endpoints, timeout_s=DEADLINE_S) as client,
        ):
            fill(client)
            printed(cluster, "snapshot", "save", str(earlier))
        for source in ("log", "snapshot"):
            with (
                servers(data / source, backup=earlier) as cluster,
                Client(cluster.endpoints, timeout_s=DEADLINE_S) as client,
            ):
                first_slot = status_now(cluster["n1"]).snapshot_slot
                client.put("key/2", "after the gap")
                if source == "snapshot":
                    printed(cluster, "snapshot", "take")
                fill_more(client)
                (data / f"{source}.txt").write_text("\n".join(contents(client)) + "\n")
                has_saved = status_now(cluster["n1"]).snapshot_slot > first_slot
                assert has_saved == (source == "snapshot"), f"the jump must be in the {source}"
                if source == "snapshot":
                    printed(cluster, "snapshot", "save", str(data / "backup"))
        pack(data, folder / GAP_ARCHIVE)
