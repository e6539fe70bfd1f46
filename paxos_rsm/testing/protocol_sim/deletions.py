"""Another program deletes log and snapshot files under running servers, which must write them again.

A server that dies before it has done so has lost its disk. So there are two variants:

- *One server* notices it some ticks later, or at its next vote. Meanwhile everything may happen to it, so it counts as
  a loss (losses.py) until it has rewritten its files.
- *All servers* notice it at once, and may then lose their power. No acknowledged write may be missing afterwards.
"""

from functools import partial

from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from paxos_rsm.testing.protocol_sim.host import INITIAL, SNAPSHOTS
from paxos_rsm.testing.protocol_sim.losses import Losses
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS
from paxos_rsm.testing.protocol_sim.server import SimServer

LOG = f"{DATA_DIRECTORY}/log"
TARGETS = ("segments", "oldest segment", "open segment", "log", "snapshots", "log and snapshots", "one file")


class Deletions(Losses):
    def inject(self) -> bool:
        """Deletes files at one server or at all. Returns whether it could."""
        servers = [server for server in self._up() if self._can_notice(server)]
        if not servers:
            return False
        for server in servers:
            server.check_files()  # its own compaction must not look like a deletion
        servers = [server for server in servers if server.up]
        target = self._random.choice(TARGETS)
        if self._random.random() < 0.5:
            return bool(servers) and self._delete_and_repair_later(self._random.choice(servers), target)
        servers = [server for server in servers if not server.replica.transfer.fetching]
        for server in servers:
            self._delete_and_repair(server, target)
        if servers and self._random.random() < 0.5:
            self._env.count("power failure after lost files")
            for server in servers:
                server.crash()
        return bool(servers)

    def _can_notice(self, server: SimServer) -> bool:
        """Whether a server is running, has a state from which to rewrite files, and is not repairing already."""
        has_state = server.replica.machine.applied_slot and not server.replica.node.log.waits_for_state
        return bool(has_state) and server.exposure is None and not server.is_paused

    def _delete_and_repair_later(self, server: SimServer, target: str) -> bool:
        """Deletes files at one server, which notices that later. Returns False if the cluster cannot risk losing it."""
        is_alone = self._scenario.servers == 1  # no peer could replace what it loses
        if server.corrupted or server.lacks_snapshot or is_alone or not self._may_lose(server):
            return False
        # A start without this file alone may find compacted slots again, which the oracle has forgotten.
        self._delete(server, target, spared=f"{LOG}/start")
        server.corrupted = server.lacks_snapshot = True
        on_repaired = partial(self._on_repaired, server)
        server.later(self._ticks(ELECTION_TICKS), partial(server.check_files, on_repaired))
        return True

    def _delete_and_repair(self, server: SimServer, target: str) -> None:
        server.disarm()
        server.finish_jobs()
        if server.up and self._can_notice(server):
            self._delete(server, target)
            server.check_files(server.end_exposure)
            server.finish_jobs()

    def _on_repaired(self, server: SimServer) -> None:
        """Checks that a server has rewritten its files, and no longer counts it as corrupted."""
        server.corrupted, server.lacks_snapshot = False, not server.end_exposure()

    def _delete(self, server: SimServer, target: str, spared: str = "") -> None:
        """Deletes the files that ``target`` names. The target "one file" never draws the path ``spared``."""
        files, exposure = server.files, server.expose()
        segments = [path for path in files.paths(LOG) if path.endswith(".log")]
        others = [path for path in (f"{LOG}/start", INITIAL) if path != spared and files.exists(path)]
        paths = {
            "segments": segments,
            "oldest segment": segments[:1],
            "open segment": segments[-1:],
            "log": [LOG],
            "snapshots": [SNAPSHOTS],
            "log and snapshots": [LOG, SNAPSHOTS],
            "one file": [self._random.choice(segments + files.paths(SNAPSHOTS) + others)],
        }[target]
        exposure.stops_votes = segments[-1] in paths or LOG in paths
        server.lacks_initial |= INITIAL in paths
        for path in paths:
            files.delete(path)
        self._env.log(f"n{server.number} loses {target}: {', '.join(paths)}")
