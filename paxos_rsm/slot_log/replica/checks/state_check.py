"""Compares the whole states of a raw machine or a service (docs/internals/protocol.md, "Comparing whole states").

After a change, one follower logs a *digest point*. Each member hashes its state in that slot, and tells the others.
Equal states may have different dumps, so a difference is only a *finding*. During one, the members of a declared state
add a hash of its values. A difference in that is certain, like one that ``comparison.py`` finds in the results, and
``repair.py`` ends it.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from hashlib import blake2b
from math import inf

from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.paxos.messages import Envelope, MarkDigest
from paxos_rsm.paxos.node import Node
from paxos_rsm.paxos.types import NodeId, Slot
from paxos_rsm.slot_log.codec.frames import DIGEST_POINT, is_upkeep
from paxos_rsm.slot_log.replica.checks.comparison import EQUAL, Difference, StateVerdict, difference_among
from paxos_rsm.slot_log.replica.checks.hashers import HashingChild, StateHasher
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.replica.snapshots.snapshot_policy import DUMP_BYTES_PER_S
from paxos_rsm.slot_log.replica.surroundings import Clock

REPORTS = 10
"""Messages to each peer in the shortest time between two digest points."""
PRESENT_REPORTS = 3
"""A peer counts as absent if it has been silent for this many messages."""
REST = 100
"""After a hash, a member rests for this multiple of its duration."""
CHILD_REST = 10
"""After a hash in a child, which blocks nobody, it rests for this multiple of the child's CPU time."""
DIGEST_BYTES = 16
"""Size of the hash in a MarkDigest. The hash of the values may follow it."""
BACK_OFF, BACK_OFF_MAX = 10, 1000
"""Each consecutive hash that fails or is too slow multiplies the next rest. So one hiccup is not final."""
TRIAL_BYTES_MAX = 64 << 20
"""A larger state is hashed only after :meth:`StateCheck.digest` has shown that this is quick."""


class StateCheck:
    """Decides when to log a digest point and whether to hash at one, and remembers which members differ from this one.

    Invariants:

    - A digest point pauses all members together. So it follows only a hash that one follower has just timed alone,
      while all other voters were present. Members that hash in a child do not pause, and need no such trial.
    - Only equal digests, the removal of a member, or equal results after different ones end a finding.
    """

    def __init__(
        self,
        node: Node,
        machine: SessionMachine,
        settings: ReplicaSettings,
        clock: Clock,
        hasher: StateHasher | None = None,
    ) -> None:
        """``hasher`` is None unless the machine is a service with a declared state."""
        self._hasher = hasher
        self._child_hasher = hasher if hasher is not None and hasher.has_children else None
        self._child: tuple[Slot, HashingChild] | None = None
        """The child that is hashing, after the slot of its digest point."""
        self._node, self._machine, self._clock = node, machine, clock
        self._code, self._limit_s = settings.code, settings.hash_ms_max / 1000
        self._excuse = settings.excuse
        self._period_s = settings.digest_point_ticks * clock.tick
        self._report_at = self._next_point_at = self._rested_at = inf  # a replay at the start hashes nothing
        self.cost_s = 0.0
        """The duration of the last hash."""
        self._failure = ""
        """Why the last hash has failed. Empty if it has not."""
        self._back_off = 1
        self._is_large = False
        self._slot, self._digest = 0, b""
        """The last digest point at which this member has hashed its state, and that hash."""
        self._has_changed = True
        self._heard: dict[NodeId, tuple[float, MarkDigest]] = {}
        self._values: dict[NodeId, tuple[Slot, bytes]] = {}
        """The latest hash of the values of each peer. It outlasts a copy, which the peer may already have made."""
        self.values = EQUAL
        """The result of comparing the values at the last digest point."""
        self._agreed: dict[NodeId, Slot] = {}
        self.differing: dict[NodeId, Slot] = {}
        """The members that differ from this one, with the last slot that has shown it."""
        self.suspect_slots = range(0)
        """The slots in which the present finding began."""
        self.results_differ = False
        """Whether results have differed since then. So the finding is not only one of the dumps."""

    # ---- hashing ---------------------------------------------------------------------------------------------

    @property
    def excuse(self) -> str:
        """Why this member does not take part. Empty if it does."""
        if not self._limit_s:
            return self._excuse
        return f"its state exceeds {TRIAL_BYTES_MAX >> 20} MiB" if self._is_large else self._failure

    @property
    def _is_resting(self) -> bool:
        return self._child is not None or self._clock.now() < self._rested_at

    @property
    def _sits_out(self) -> bool:
        """Whether a digest point need not wait for this member. After its rest, one that has failed tries again."""
        terms = self._machine.terms
        if terms is not None and terms.are_too_old:  # new code of the same version may hash differently
            return True
        return not self._limit_s or self._is_large or (bool(self._failure) and self._is_resting)

    @property
    def is_slow(self) -> bool:
        """Whether :meth:`digest` would probably block this member for longer than a comparison may."""
        return self.cost_s > self._limit_s

    def digest(self) -> bytes:
        """Returns the machine's digest, and notes whether that is quick enough to compare states.

        Raises MachineFailed.
        """
        if self._child_hasher is not None:
            return self._machine.machine_digest()
        return self._timed(self._machine.machine_digest)

    def _timed(self, make_hash: Callable[[], bytes]) -> bytes:
        began = self._clock.work_s()
        failure = ""
        try:
            digest = make_hash()
            failure = "" if digest else "digest() returns nothing"
            return digest
        except Exception as error:
            failure = str(error) or repr(error)
            raise
        finally:
            self.cost_s = self._clock.work_s() - began
            if self.is_slow:
                failure = f"digest() took {self.cost_s:.3f} s, over --compare-states-ms or half the election timeout"
            self._note_outcome(failure, REST * self.cost_s)

    def _note_outcome(self, failure: str, rest_s: float) -> None:
        """Lets this member sit out after a failed hash, and return after a good one."""
        if failure and not self._sits_out:  # an operator's requests do not prolong the rest
            self._rested_at = self._clock.now() + self._back_off * max(rest_s, self._period_s)
            self._back_off = min(self._back_off * BACK_OFF, BACK_OFF_MAX)
        elif self._failure and not failure:
            self._rested_at = self._clock.now()
            self._back_off = 1
        self._failure = failure
        if not failure:
            self._is_large = False  # it is quick despite its size

    def _hash(self, *, rests: bool = True) -> bytes:
        """Returns the hash for a MarkDigest. It is empty if this member may not hash now, or if the hash fails."""
        if not (self._sits_out or self._is_resting):
            with suppress(Exception):  # no caller has asked for this hash, so it must not stop the server
                digest = self._timed(self._hash_here)
                if digest and not self._failure:
                    rest_s = REST * self.cost_s if rests else 0
                    self._rested_at = self._clock.now() + rest_s
                    return digest
        return b""

    def _hash_here(self) -> bytes:
        digest = self._machine.machine_digest()
        if not digest:
            return b""
        if self._hasher is not None and self.differing:
            return _shortened(digest) + self._hasher.hash_values()
        return _shortened(digest)

    def _start_child(self, hasher: StateHasher, slot: Slot) -> None:
        if self._sits_out or self._is_resting:
            return
        try:
            self._child = slot, hasher.start_child(with_values=bool(self.differing))
        except Exception as error:
            self._note_outcome(f"cannot start a child to hash the state: {error}", 0)
        else:
            self._has_changed = False
            self._delay_next_point()

    def _poll_child(self) -> None:
        if self._child is None:
            return
        slot, child = self._child
        try:
            hashes = child.poll()
        except Exception as error:
            self.close()
            self._has_changed = True
            self._note_outcome(str(error), 0)
            return
        if hashes is not None:
            self.close()
            self.cost_s = hashes.cpu_s
            self._note_outcome("", 0)
            self._rested_at = self._clock.now() + CHILD_REST * hashes.cpu_s
            self._slot, self._digest = slot, _shortened(hashes.digest) + hashes.values

    def close(self) -> None:
        """Ends a child that is still hashing."""
        if self._child is not None:
            self._child[1].close()
            self._child = None

    def start(self, size: int) -> None:
        """Begins after the log has been replayed onto a snapshot or backup of ``size`` bytes."""
        self._report_at = self._rested_at = self._clock.now()
        self._next_point_at = self._report_at + self._period_s
        self.loaded(size)

    def loaded(self, size: int) -> None:
        """Forgets the earlier state, and times a hash of the new one while this member serves nobody."""
        self._slot, self._digest, self._has_changed = 0, b"", True
        self.values = EQUAL
        if self._child_hasher is not None:
            self.close()
            self.cost_s = size / DUMP_BYTES_PER_S
            return
        self._is_large = size > TRIAL_BYTES_MAX
        if self._others() and not self._node.waits_for_state:
            self._hash()

    def applied(self, slot: Slot, frames: Sequence[bytes]) -> None:
        self._has_changed = self._has_changed or not all(map(is_upkeep, frames))
        if DIGEST_POINT not in frames:
            return
        if self._child_hasher is not None:
            self._start_child(self._child_hasher, slot)
        elif digest := self._hash():
            self._slot, self._digest, self._has_changed = slot, digest, False
            self._delay_next_point()

    # ---- digest points ---------------------------------------------------------------------------------------

    def tick(self, results: Difference) -> list[Envelope]:
        """Compares, and proposes a digest point if one is due. Returns the messages for the peers.

        ``results`` is the latest finding of ``Comparison``.
        """
        now = self._clock.now()
        if now < self._report_at or self._node.waits_for_state:
            return []
        self._report_at = now + self._period_s / REPORTS
        self._poll_child()
        self._judge(results)
        self.values = self._compare_values()
        # After a failure, the other followers must first learn that this one tries again, or two could try at once.
        notice_s = self._period_s if self._failure else 0
        is_time = now >= max(self._next_point_at, self._rested_at + notice_s)
        if is_time and self._owes_digest_point() and self._passes_trial():
            self._node.propose([DIGEST_POINT])
            self._delay_next_point()
        own = MarkDigest(self._code, self._slot, self._digest, self._is_resting, self._sits_out)
        return [Envelope(node, own) for node in sorted(self._others())]

    def _passes_trial(self) -> bool:
        if self._child_hasher is not None:
            return not self._is_resting
        return bool(self._hash(rests=False))

    def _delay_next_point(self) -> None:
        """Without a child, a digest point costs the follower that logs it two hashes."""
        delay_s = self._period_s
        if self._child_hasher is None:
            delay_s = max(delay_s, 2 * REST * self.cost_s)
        self._next_point_at = self._clock.now() + delay_s

    def _others(self) -> frozenset[NodeId]:
        configuration = self._node.configuration
        return frozenset() if configuration is None else configuration.everybody - {self._node.me}

    def _present(self) -> dict[NodeId, MarkDigest]:
        """Returns the last message of each peer that has reported recently."""
        since = self._clock.now() - PRESENT_REPORTS * self._period_s / REPORTS
        return {node: message for node, (at, message) in self._heard.items() if at >= since}

    def _partners(self) -> dict[NodeId, MarkDigest]:
        """Returns the last message of each other member that takes part.

        There are none while the code differs, because a trial says nothing of other code. There are also none while a
        voter is absent, because a trial would then block the quorum. A child blocks nobody.
        """
        present = self._present()
        configuration = self._node.configuration
        if configuration is None or self._sits_out:
            return {}
        are_voters_present = configuration.nodes <= {self._node.me, *present}
        spares_quorum = are_voters_present or self._child_hasher is not None
        is_same_code = all(each.code == self._code for each in present.values())
        if not (spares_quorum and is_same_code):
            return {}
        return {node: each for node, each in present.items() if not each.sits_out}

    def _owes_digest_point(self) -> bool:
        """Whether this follower logs the digest points, the others are ready for one, and it could show news."""
        me, route, partners = self._node.me, self._node.route, self._partners()
        if route is None or not partners or me != min({me, *partners} - {route.leader}):
            return False
        has_missed = any(each.slot != self._slot for each in partners.values())
        has_later_finding = max(self.differing.values(), default=0) > self._slot
        is_owed = self._has_changed or has_missed or has_later_finding or self._lacks_values()
        # The trial of a member that lags would time an earlier state.
        return (
            is_owed and not self._node.is_lagging and not any(each.is_resting for each in partners.values())
        )

    def _lacks_values(self) -> bool:
        """Whether a finding needs another digest point, because a member has not hashed its values at the last one."""
        if self._hasher is None or not self.differing:
            return False
        digests = [self._digest, *(each.digest for each in self._partners().values())]
        return any(len(each) == DIGEST_BYTES for each in digests)

    # ---- findings --------------------------------------------------------------------------------------------

    def heard(self, sender: NodeId, message: MarkDigest) -> None:
        self._heard[sender] = self._clock.now(), message
        if (values := message.digest[DIGEST_BYTES:]) and message.code == self._code:
            self._values[sender] = message.slot, values

    @property
    def uncompared(self) -> int:
        """Number of the other members with which this one does not compare its state at present."""
        return len(self._others()) - sum(map(self._fits, self._partners().values()))

    def _fits(self, theirs: MarkDigest) -> bool:
        """Whether a peer's hash can be compared with this member's. Other code may hash differently."""
        return bool(self._digest and theirs.digest) and theirs.code == self._code

    def _judge(self, results: Difference) -> None:
        """Starts and ends findings."""
        others = self._others()
        for node in results.others:
            self._differs(node, results.agreed, results.first, by_results=True)
        if self.results_differ and not results.others:  # the copies have been made
            self.differing = {}
        self._heard = {node: heard for node, heard in self._heard.items() if node in others}
        for node, (_, theirs) in self._heard.items():
            if theirs.slot != self._slot or not self._fits(theirs):
                continue
            if theirs.digest[:DIGEST_BYTES] != self._digest[:DIGEST_BYTES]:
                if self._hasher is not None and not self.differing:
                    # After two reports, all members have this finding, and will hash their values.
                    self._next_point_at = self._clock.now() + 2 * self._period_s / REPORTS
                self._differs(node, self._agreed.get(node, 0), theirs.slot, by_results=False)
            elif theirs.slot >= self.differing.get(node, 0):
                self._agreed[node] = theirs.slot
                self.differing.pop(node, None)
        self.differing = {node: slot for node, slot in self.differing.items() if node in others}
        if not self.differing:
            self.results_differ = False

    def _differs(self, node: NodeId, after: Slot, slot: Slot, *, by_results: bool) -> None:
        """Notes a difference that began after ``after`` and showed in ``slot``, unless the states were equal since."""
        agreed = self._agreed.get(node, 0)
        if slot <= agreed or node not in self._others():
            return
        if not self.differing or (by_results and not self.results_differ):
            self.suspect_slots = range(min(after, agreed or after) + 1, slot + 1)
            self.results_differ = by_results
        self.differing[node] = max(slot, self.differing.get(node, 0))

    def _compare_values(self) -> Difference:
        me, configuration = self._node.me, self._node.configuration
        own = self._digest[DIGEST_BYTES:]
        if not own or configuration is None:
            return EQUAL
        hashes = {node: values for node, (slot, values) in self._values.items() if slot == self._slot}
        result = difference_among(me, hashes | {me: own}, configuration.nodes, self._slot)
        if result.verdict is StateVerdict.MINORITY:
            return result

        # A voter that is still hashing may complete a majority.
        present = self._present()
        awaited = {node for node, each in present.items() if not each.sits_out} - hashes.keys()
        if result.verdict is StateVerdict.UNDECIDED and awaited & configuration.nodes:
            return EQUAL

        # A peer that reports another slot has copied a state since, or has restarted.
        others = tuple(node for node in result.others if node in present and present[node].slot == self._slot)
        return result._replace(others=others) if others else EQUAL


def _shortened(digest: bytes) -> bytes:
    return blake2b(digest, digest_size=DIGEST_BYTES).digest()
