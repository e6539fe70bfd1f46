"""The members of the cluster, and which of them are a quorum."""

from collections.abc import Iterable
from dataclasses import field, replace

from paxos_rsm.errors import ConfigError
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.util.structs import record


@record
class Member:
    """A member. Its incarnation is permanent, the other fields say how to find it."""

    incarnation: int
    """0 for a member that was added and has not joined yet. Such a member is a learner."""
    member_id: int
    name: str
    peer_url: str
    client_urls: tuple[str, ...] = ()
    learner: bool = False
    """A learner receives everything and counts in no quorum."""
    promote: bool = False
    """Whether a learner becomes a voter automatically, once it has caught up."""

    @property
    def is_substitute(self) -> bool:
        """Whether it replaces a member and has not joined yet. Other new members have no name until they join."""
        return not self.incarnation and bool(self.name)


@record
class Configuration:
    """The members and their quorum sizes. It is decided in the log, and governs from the next slot on.

    Invariants: incarnations, ids and names are unique where known. No removed incarnation is a member. There is a
    voter.
    """

    cluster_id: int
    members: tuple[Member, ...]
    quorum: QuorumSizes
    removed: tuple[int, ...] = ()
    """Incarnations of removed members, which can never join again (rule 9)."""
    changes: tuple[int, ...] = ()
    """Numbers of the latest requests that changed the configuration, newest last. They are not carried out again."""
    nodes: frozenset[int] = field(init=False, repr=False, compare=False)
    """The incarnations of the voters."""
    everybody: frozenset[int] = field(init=False, repr=False, compare=False)
    """The incarnations of the voters and of the learners that have joined."""

    def __post_init__(self) -> None:
        # Computed once, because every vote needs them.
        object.__setattr__(self, "nodes", frozenset(m.incarnation for m in self.members if not m.learner))
        everybody = frozenset(m.incarnation for m in self.members if m.incarnation)
        object.__setattr__(self, "everybody", everybody)

    def validate(self) -> None:
        """Raises ConfigError if an invariant does not hold."""
        voters = [m for m in self.members if not m.learner]
        if not voters:
            raise ConfigError("a configuration needs at least one member that votes")
        for label, values in (
            ("incarnation", [m.incarnation for m in self.members if m.incarnation]),
            ("member id", [m.member_id for m in self.members]),
            ("name", [m.name for m in self.members if m.name]),
        ):
            if len(set(values)) != len(values):
                raise ConfigError(f"two members share one {label}: {values}")
        if 0 in self.nodes:
            raise ConfigError("a voter has no incarnation")
        if returned := self.everybody.intersection(self.removed):
            raise ConfigError(f"removed incarnations are members again: {sorted(returned)}")
        if self.quorum.members != len(voters):
            raise ConfigError(
                f"the quorum sizes are for {self.quorum.members} voters, but there are {len(voters)}"
            )
        self.quorum.validate()

    def is_phase1_quorum(self, nodes: Iterable[int]) -> bool:
        """Whether the voters among ``nodes`` are enough to elect a leader."""
        return len(self.nodes.intersection(nodes)) >= self.quorum.phase1

    def is_phase2_quorum(self, nodes: Iterable[int]) -> bool:
        """Whether the voters among ``nodes`` are enough to decide an entry or to confirm a read."""
        return len(self.nodes.intersection(nodes)) >= self.quorum.phase2

    def by_incarnation(self, node: int) -> Member | None:
        return next((m for m in self.members if m.incarnation == node), None)

    def by_member_id(self, member_id: int) -> Member | None:
        return next((m for m in self.members if m.member_id == member_id), None)


@record
class Base:
    """The position of a snapshot in the log: its slot, and the configuration at that point."""

    slot: int
    """The last slot whose effects the state includes."""
    changed_in: int
    """The slot that decided ``configuration``."""
    configuration: Configuration
    """The configuration that governs the slot after ``slot``."""


class ConfigurationHistory:
    """The configurations, and which slots they govern.

    Slot 1 needs *all* initial members in both phases (rule 9), so two separate groups cannot both form a cluster.
    """

    def __init__(self) -> None:
        self.newest: Configuration | None = None
        """The configuration that governs the slots after the watermark. None before all initial members have
        connected."""
        self.current: Configuration | None = None
        """The newest decided configuration. None before the genesis entry."""
        self.forming: Configuration | None = None
        """The content of the genesis entry: the initial members with incarnations, and the quorums from slot 2 on."""
        self._founders: Configuration | None = None
        self._changes: list[tuple[int, Configuration]] = []

    def set_genesis(self, forming: Configuration) -> None:
        """Sets the genesis entry, because all initial members have connected (rule 9)."""
        self.forming = forming
        self._founders = replace(forming, quorum=QuorumSizes.unanimous(len(forming.members)))
        if not self._changes:
            self.newest = self._founders

    def decided(self, slot: int, configuration: Configuration) -> None:
        """Adds the configuration that ``slot`` decided. Must be called in the order of the slots."""
        self._changes.append((slot, configuration))
        self.newest = self.current = configuration

    def install(self, base: Base) -> None:
        """Replaces all configurations up to a snapshot's slot with the configuration in the snapshot."""
        later = [(slot, change) for slot, change in self._changes if slot > base.slot]
        self._changes = [(base.changed_in, base.configuration), *later]
        self.newest = self.current = self._changes[-1][1]

    def forget(self, through: int) -> None:
        """Drops the configurations that govern no slot after ``through``."""
        while len(self._changes) > 1 and self._changes[1][0] <= through:
            del self._changes[0]

    def changed_by(self, slot: int) -> tuple[int, Configuration] | None:
        """Returns the slot and content of the last change up to ``slot``, or None before the genesis entry."""
        return next((change for change in reversed(self._changes) if change[0] <= slot), None)

    def governing(self, slot: int) -> Configuration | None:
        """Returns the configuration whose quorums decide ``slot``. None before all initial members have connected."""
        for changed_in, configuration in reversed(self._changes):
            if changed_in < slot:
                return configuration
        return self._founders

    @property
    def changed_in(self) -> int:
        """The slot that decided :attr:`current`. 0 before the genesis entry."""
        return self._changes[-1][0] if self._changes else 0
