"""Copies of a server's disk: put back later, or started beside the server as a clone (rule 9).

A copy is made of a stopped or a running server. Only a *witness* can recognise it: a running peer that has seen a later
process of the server, or has counted a vote that the copy lacks. Without one the copy may lose acknowledged writes, and
no protocol prevents that. So a copy connects to a witness first, and must be refused then and at each restart.
"""

from dataclasses import replace

from paxos_rsm.testing.engine.failure import Broken
from paxos_rsm.testing.protocol_sim.losses import Losses
from paxos_rsm.testing.protocol_sim.scenario import ELECTION_TICKS
from paxos_rsm.testing.protocol_sim.server import Copy, SimServer

WITNESS_RETRIES = 8
"""Maximum retries to find a peer that would recognise an old copy. Then the simulator discards the copy."""
CLONE_STARTS = 3
"""Times that a service manager starts a refused clone."""


class Copies(Losses):
    def _take_copy(self, server: SimServer) -> Copy:
        """Copies the disk. In half of the cases the server then restarts, as after a copy of a stopped machine."""
        copy = server.copy()
        if self._random.random() < 0.5:
            server.kill()
        return copy

    def _peers_of(self, server: SimServer, copy: Copy) -> list[SimServer]:
        """Returns the other members that can answer now, if the server still is the member that was copied."""
        config = self._oracle.configuration
        is_copied_member = server.node == copy.model.host
        if self.healed or config is None or not is_copied_member or server.node not in config.everybody:
            return []
        members = [each for each in self._up() if each.node in config.everybody and not each.corrupted]
        return [each for each in members if each is not server and not each.is_paused]

    def _is_witness(self, peer: SimServer, server: SimServer, copy: Copy) -> bool:
        """Whether ``peer`` can tell that the copy is outdated: it has seen a later boot, or a vote that is missing."""
        seen = peer.seen[server.node]
        if peer.hello().joining:
            known = self._oracle.governing(copy.model.decided_through + 1)
            if known is None or known.configuration.by_member_id(peer.member_id) is None:
                return False  # the copy neither dials this new member nor accepts its stream
        saw_later_boot = seen.boot_count > copy.boot_count
        return saw_later_boot or (seen.votes is not None and self._oracle.is_missing(copy.model, seen.votes))

    def _old_copy(self, server: SimServer) -> bool:
        """Starts the fault that rolls a server back to a copy of its disk. Returns whether that is possible."""
        if not server.formed or server.exposure or not self._may_lose(server):
            return False
        self._put_back(server, self._take_copy(server))
        return True

    def _put_back(self, server: SimServer, copy: Copy, retries: int = WITNESS_RETRIES) -> None:
        """Restores the copy once there is a witness, and checks that the witness refuses the server."""
        witnesses = [peer for peer in self._peers_of(server, copy) if self._is_witness(peer, server, copy)]
        if not witnesses and retries:
            self._env.schedule(self._ticks(ELECTION_TICKS), self._put_back, server, copy, retries - 1)
        if not witnesses or not self._may_lose(server):
            return
        is_same_process = server.boot_count == copy.boot_count
        self._env.count("old copy of a running server put back" if is_same_process else "old copy put back")
        server.put_back(copy)
        self._network.introduce(server, self._random.choice(witnesses))
        if server.up:
            raise Broken("9", f"n{server.number} runs on an old copy of its disk, and no peer refuses it")
        self._expect_no_restart(server)

    def _expect_no_restart(self, server: SimServer) -> None:
        """Checks that a refused copy cannot restart. It might otherwise reach only peers that are no witnesses."""
        server.fatal_error = ""
        server.boot()
        if server.up:
            raise Broken("9", f"n{server.number} starts on a copy of its disk that a peer has refused")

    def _clone(self, server: SimServer) -> bool:
        """Starts the fault that runs a second server on a copy of this disk. Returns whether that is possible."""
        if not server.formed or server.exposure:
            return False
        delay = self._ticks(2 * ELECTION_TICKS)
        self._env.schedule(delay, self._start_clone, server, self._take_copy(server))
        return True

    def _start_clone(self, server: SimServer, copy: Copy) -> None:
        """Checks that a peer refuses a clone at each of its starts. Only the clone's Hello is simulated."""
        peers = self._peers_of(server, copy)
        if not peers or server.corrupted:
            return
        peer = self._random.choice(peers)
        is_connected = tuple(sorted((server.number, peer.number))) in self._network.connected()
        if not is_connected and not self._is_witness(peer, server, copy):
            return
        for start in range(1, CLONE_STARTS + 1):
            directory = server.open_directory(copy.files)
            directory.close()
            identity = directory.identity
            hello = replace(
                server.hello(),
                boot_count=identity.boot_count,
                promised=directory.recovered.promised,
                process=identity.boots[-1].process,
                boots=identity.boots,
                durable_record=directory.log.durable_record,
            )
            refusal = self._network.check(peer, hello)
            if refusal is None or (not refusal.fatal and self._is_witness(peer, server, copy)):
                why = f"n{peer.number} does not stop start {start} of a clone of n{server.number}"
                raise Broken("9", why)
            self._env.count(f"clone refused: {refusal.reason.name}")
