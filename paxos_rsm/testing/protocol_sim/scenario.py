"""The parameters of a run: number of servers, settings, speeds, and rates of faults.

Each seed draws its own :class:`Scenario`, so a campaign also tests unusual combinations. One in eight has no faults,
to find errors that only occur then. Times are in *units*. A tick of a server with a correct clock has ``TICK_UNITS``.
"""

from collections.abc import Iterable, Mapping
from dataclasses import field, replace
from itertools import cycle, islice
from random import Random
from typing import Annotated, Any, TypeAlias, get_args, get_origin

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.sessions import DIGEST_SLOTS
from paxos_rsm.paxos.quorum import QuorumSizes
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.slot_log.replica.replica_settings import ReplicaSettings
from paxos_rsm.slot_log.wal.segments import SEGMENT_BYTES_MIN
from paxos_rsm.testing.bank.features import HAS_OBJECTS, Feature, draw_features
from paxos_rsm.testing.engine.faults import MEMBER_FAULTS, name_for_members
from paxos_rsm.util.structs import record

TICK_UNITS = 1000
UNIT_US = 250
"""Microseconds in a unit of a correct clock. A tick has 250 ms."""
UNIT_S = UNIT_US / 1e6
TICK_US = TICK_UNITS * UNIT_US
ELECTION_TICKS = 8

ENTRY_BYTES = Settings().entry_bytes_max
SMALL_ENTRY_BYTES = 300
"""Larger than any frame of a simulated client, but smaller than the data that may wait at a server after losses."""

SMALL_GATE_BYTES = 800
"""A limit on pending frames at which the gate drops some, and servers make their clients send them again."""

_DRAWN_LAST = frozenset({"snapshot", "absence", "interrupt", "rot", "old-copy", "change", "hand-over"})

SPARES = 5
"""Number of servers that may be added to a cluster whose members change."""

COMPARED_SLOTS = 8

OBJECTS_SHARE = 1 / 8 if HAS_OBJECTS else 0.0
"""Share of the seeds with replicated objects, which need an optional package."""

SNAPSHOT_LOG_BYTES = (1_500, 4_000, 4_000, 12_000, 1 << 40)
"""Log sizes at which a snapshot is due: small, because runs and their logs are short, or so large that none is due."""
SNAPSHOT_PART_BYTES = (600, 4 << 10, 256 << 10)

Share: TypeAlias = Annotated[float, 0, 1]
TICK_RANGE = TICK_UNITS // 10, 10 * TICK_UNITS


@record
class Scenario:
    """The parameters of a run. Probabilities are per message unless stated otherwise.

    Beyond the given minimum and maximum, a run may never end, or fail although the servers are correct. For example, a
    cluster cannot form if almost all messages are lost, and neither the genesis entry of ten servers nor a frame with
    many commands fits into the smallest entries.
    """

    servers: Annotated[int, 1, 9]
    phase2: int
    """Size of the phase-2 quorum. 0 is a majority."""
    settings: Settings
    replica: ReplicaSettings
    segment_bytes: Annotated[int, SEGMENT_BYTES_MIN, 64 << 20]
    tick_units: tuple[int, ...]
    """Length of a tick by the clock of each server."""
    # links
    delay_units: Annotated[int, 1, 3 * TICK_UNITS]
    fifo: bool
    """Whether messages between two servers keep their order."""
    loss: Annotated[float, 0, 0.6]
    duplicate: Share
    late: Share
    """Probability that a message is delivered again, up to fifty election timeouts later."""
    streams_carry: bool
    """Whether messages from before a restart of either server may arrive after it."""
    encoded: bool
    """Whether messages are encoded and decoded."""
    # servers
    sync_units: Annotated[int, 0, 20 * TICK_UNITS]
    lazy: Share
    """Probability that a server waits for further inputs before its turn."""
    restart_ticks: Annotated[int, 1, 400]
    # clients
    clients: Annotated[int, 0, 20]
    client_units: Annotated[int, 1, 20 * TICK_UNITS]
    """Time between two actions of a client."""
    in_flight_max: Annotated[int, 1, 1000]
    frame_commands_max: Annotated[int, 1, 3]
    reads: Share
    moves: Annotated[float, 0, 0.9]
    """Probability per action that the client changes its server."""
    sleeps: Annotated[float, 0, 0.9]
    """Probability per action that the client pauses for so long that its session may expire."""
    ends: Annotated[float, 0, 0.9]
    """Probability per action without commands in flight that the client ends its session and opens another."""
    patience_ticks: Annotated[int, 1, 100_000]
    # faults
    rates: Mapping[str, float] = field(default_factory=dict)
    """Rate of each of ``MEMBER_FAULTS`` per tick."""
    forms_first: bool = False
    """Whether faults of servers, disks and links, and the count of events, start only once the cluster has formed."""
    calm: Share = 0.5
    """Fraction of the time in which no new fault starts."""
    digest_slots: Annotated[int, 1, 1 << 20] = 32
    """Interval in slots at which digests of the whole state are compared."""
    mark_ticks: Annotated[int, 0, 1000] = 0
    """Minimum ticks between two marks, at which raw machines compare their whole states themselves. 0: they do not."""
    hold_ticks: Annotated[int, 0, ELECTION_TICKS] = 0
    """Ticks for which acceptors that confirm a read lease promise to no other proposer. 0: there are no read leases."""
    drift_percent: Annotated[int, 0, 1000] = 0
    """Percentage by which one server's clock may be faster than another's. Leases allow for it."""
    quorum_reads: bool = False
    """Whether servers that do not lead read from a quorum of acceptors."""
    reads_vary: bool = False
    """Whether a server draws again at each start whether it uses read leases and quorum reads."""
    siege: Share = 0.0
    """Probability per tick that a leader is attacked (targeted_partitions.py)."""

    restored: bool = False
    """Whether the first members start with a state that was restored from a backup."""

    users: Share = 0.0
    """Share of commands that change users, roles and permissions. 0: commands have no users."""

    unary_clients: Annotated[int, 0, 20] = 0
    """Number of further clients, which make unary calls."""

    rules: Share = 0.0
    """Share of the unary calls by which a server sets the rules of the store: quota, reserve, retention."""

    distance_units: Annotated[int, 0, 4 * TICK_UNITS] = 0
    """Maximum one-way latency between two servers, in addition to the random delay (geography.py)."""

    checkpoint_ticks: Annotated[int, 0, 1000] = 0
    """Ticks between two checkpoints of lease ages. 0: no lease keeps its age."""
    long_lease_s: Annotated[int, 2, 300] = 3
    """Minimum TTL of a lease that keeps its age. Clients get leases of 2 and 3 s."""
    grants: Share = 0.0
    """Share of commands that grant an extra lease. The timers clean up their queues only if there are dozens."""

    objects: bool = False
    """Whether the store has replicated objects (``testing/bank/``)."""
    features: frozenset[Feature] = frozenset()
    """What the bank uses. :meth:`but` takes the name of each feature like a field."""
    embedded: bool = False
    """Whether commands of objects run on the live state, as in an embedded server, instead of on a copy."""

    @classmethod
    def draw(cls, rnd: Random) -> "Scenario":
        """Draws a scenario. The order of the draws must stay, or the run of every seed changes."""
        servers = rnd.choice((1, 2, 3, 3, 3, 3, 4, 5, 5, 5, 6, 7))
        link_faults = rnd.choice((0.0, 0.3, 0.6, 1.0))
        is_fault_free = link_faults == 0.0 and rnd.random() < 0.5
        # A run has few ticks. In some scenarios faults must be frequent, or they would never coincide.
        rate_factor = rnd.choice((1, 1, 4, 12)) * (not is_fault_free)

        def draw_rates(names: Iterable[str]) -> dict[str, float]:
            return {name: min(0.3, rnd.choice(MEMBER_FAULTS[name]) * rate_factor) for name in names}

        drawn_later = _DRAWN_LAST | {"diverge", "expire", "clone", "delete", "slow-apply"}
        rates = draw_rates(name for name in MEMBER_FAULTS if name not in drawn_later)
        phase2 = rnd.choice((0, 0, 0, rnd.randint(1, servers)))
        settings = Settings(
            heartbeat_ticks=rnd.choice((1, 2)),
            election_ticks=ELECTION_TICKS,
            retransmit_ticks=rnd.choice((2, 3, 5)),
            window_slots=rnd.choice((1, 2, 4, 8)),
            pipeline_bytes=rnd.choice((1, 1, 200, 1 << 16)),
            chunk_bytes_max=rnd.choice((1, 150, 600, 1 << 20)),
            waiting_bytes_max=rnd.choice((800, 64 << 20, 64 << 20)),
            polls_max=rnd.choice((1, 2, 4)),
        )
        replica = ReplicaSettings(
            tick_ms=TICK_US // 1000,
            resend_ticks=rnd.choice((10, 16, 30)),
            stall_ticks=ELECTION_TICKS,
            session_timeout_ms=rnd.choice((3_000, 5_000, 60_000)),
        )
        drawn: dict[str, Any] = {
            "segment_bytes": rnd.choice((16 << 10, 16 << 10, 64 << 10)),
            "tick_units": tuple(
                TICK_UNITS if is_fault_free else rnd.choice((800, 950, TICK_UNITS, TICK_UNITS, 1050, 1250))
                for _ in range(servers)
            ),
            "delay_units": rnd.choice((20, 200, 600, 1500)),
            "fifo": rnd.random() < 0.4,
            "loss": rnd.choice((0.0, 0.01, 0.1, 0.3)) * link_faults,
            "duplicate": rnd.choice((0.0, 0.02, 0.2, 0.5)) * link_faults,
            "late": rnd.choice((0.0, 0.01, 0.05, 0.25)) * link_faults,
            "streams_carry": rnd.random() < 0.5,
            "encoded": rnd.random() < 0.1,
            "sync_units": rnd.choice((1, 50, 300, 2000)),
            "lazy": rnd.choice((0.0, 0.1, 0.4)),
            "restart_ticks": rnd.choice((2, 10, 40)),
            "clients": rnd.randint(1, 5),
            "client_units": rnd.choice((250, 500, 1000)),
            "in_flight_max": rnd.choice((1, 4, 12)),
            "frame_commands_max": rnd.choice((1, 3)),
            "reads": rnd.choice((0.1, 0.3, 0.6)),
            "moves": rnd.choice((0.0, 0.01, 0.05)),
            "sleeps": rnd.choice((0.0, 0.0, 0.01, 0.05)),
            "ends": rnd.choice((0.0, 0.0, 0.02)),
            "patience_ticks": rnd.choice((12, 30)),
            "forms_first": rnd.random() < 0.75,
            "calm": rnd.choice((0.2, 0.5, 0.8)),
            "digest_slots": rnd.choice((8, 32, 32)),
        }
        # New parameters are drawn last, so that the older ones of a seed do not change.
        entry_bytes_max = rnd.choice((SMALL_ENTRY_BYTES, SMALL_ENTRY_BYTES, ENTRY_BYTES))
        settings = replace(settings, entry_bytes_max=entry_bytes_max)
        part_bytes = rnd.choice(SNAPSHOT_PART_BYTES)
        parts_per_tick = rnd.choice((1, 3, 50))
        replica = replace(
            replica,
            snapshot_log_bytes=rnd.choice(SNAPSHOT_LOG_BYTES),
            snapshot_part_bytes=part_bytes,
            snapshot_rate_bytes_per_s=parts_per_tick * part_bytes * 1000 // replica.tick_ms,
        )
        rates |= draw_rates(name for name in MEMBER_FAULTS if name in _DRAWN_LAST)
        drawn["restored"] = rnd.random() < (0.4 if rates["change"] else 0.15)
        rates |= draw_rates(["diverge"])
        if servers < 3:
            rates["diverge"] = 0.0  # without a majority, no server could tell which state is right
        if rates["diverge"]:
            replica = replace(replica, compare_ticks=rnd.choice((3, 8, 20)))
        rates |= draw_rates(["expire", "clone", "delete", "slow-apply"])
        return cls(servers=servers, phase2=phase2, settings=settings, replica=replica, rates=rates, **drawn)

    @property
    def is_marked(self) -> bool:
        return self.restored or bool(self.rates.get("diverge"))

    @property
    def compared_slots(self) -> int:
        """Interval in slots at which servers compare their states. Short if the run tests the comparison."""
        is_tested = self.rates.get("diverge") or self.objects
        return COMPARED_SLOTS if is_tested else DIGEST_SLOTS

    def with_reads(self, rnd: Random) -> "Scenario":
        """Returns this scenario with read leases, quorum reads and their faults drawn from ``rnd``."""
        hold_ticks = rnd.choice((0, 0, 0, ELECTION_TICKS // 2, ELECTION_TICKS))
        by_quorum = rnd.random() < 0.3
        siege = rnd.choice((0.0, 0.1, 0.3, 0.3))
        return replace(
            self,
            hold_ticks=hold_ticks,
            drift_percent=rnd.choice((10, 100, 100)),
            quorum_reads=by_quorum,
            reads_vary=rnd.random() < 0.3,
            siege=siege if (hold_ticks or by_quorum) and any(self.rates.values()) else 0.0,
        )

    def with_users(self, rnd: Random) -> "Scenario":
        """Returns this scenario with or without access control, drawn from ``rnd``. The rest stays the same."""
        return replace(self, users=rnd.choice((0.0, 0.0, 0.0, 0.0, 0.05, 0.2)))

    def with_unary_clients(self, rnd: Random) -> "Scenario":
        """Returns this scenario with or without clients that make unary calls, drawn from ``rnd``."""
        clients = rnd.choice((0, 0, 0, 1, 2))
        return replace(self, unary_clients=clients, rules=rnd.choice((0.0, 0.0, 0.1)) if clients else 0.0)

    def with_latencies(self, rnd: Random) -> "Scenario":
        """Returns this scenario in one rack, in one region or on several continents, drawn from ``rnd``."""
        return replace(self, distance_units=rnd.choice((4, 4, 16, 16, 200, 1500)))

    def with_long_leases(self, rnd: Random) -> "Scenario":
        """Returns this scenario with or without leases that keep their age, and many leases, drawn from ``rnd``."""
        return replace(
            self,
            checkpoint_ticks=rnd.choice((0, 0, 0, 1, 3)),
            long_lease_s=rnd.choice((2, 3)),
            grants=0.7 if rnd.random() < 0.05 else 0.0,
        )

    def with_objects(self, rnd: Random, changes: Mapping[str, Any]) -> "Scenario":
        """Returns this scenario with objects. ``changes`` may switch features of the bank on or off.

        Frames and entries are so small that effects need parts, and rounds several slots. Clusters are small and fast,
        and faults are milder, so that a short run has many rounds.
        """
        servers = rnd.choice((1, 2, 5, *[3] * 21))
        window_slots = rnd.choice((2, *[16] * 7))
        entry_bytes_max = rnd.choice((SMALL_ENTRY_BYTES, SMALL_ENTRY_BYTES, 1_600))
        settings = replace(self.settings, heartbeat_ticks=2, window_slots=window_slots, pipeline_bytes=1)
        features = _switched(draw_features(rnd), changes)
        is_full = Feature.FULL_STORE in features
        return replace(
            self.but({"servers": servers, "phase2": 0}),
            objects=True,
            features=features,
            embedded=rnd.random() < 0.25,
            unary_clients=max(self.unary_clients, int(is_full)),
            rules=0.2 if is_full else 0.0,
            users=0.0,
            grants=0.0,
            settings=replace(settings, entry_bytes_max=entry_bytes_max),
            replica=replace(
                self.replica,
                frame_bytes_max=rnd.choice((1_600, 4_000)),
                snapshot_log_bytes=4 * self.replica.snapshot_log_bytes,
                pending_bytes_max=SMALL_GATE_BYTES if rnd.random() < 0.15 else self.replica.pending_bytes_max,
            ),
            delay_units=min(self.delay_units, 100),
            distance_units=min(self.distance_units, 16),
            sync_units=min(self.sync_units, 100),
            loss=self.loss / 4,
            duplicate=self.duplicate / 4,
            late=self.late / 4,
            clients=3,
            client_units=250,
            in_flight_max=8 if Feature.PIPELINING in features else 2,
            frame_commands_max=rnd.choice((1, 3, 3)),
            reads=0.05,
            rates={name: rate / 4 for name, rate in self.rates.items()} | {"diverge": 0.0},
            forms_first=True,
            siege=0.0,
        )

    def settings_at_start(self, rnd: Random) -> Settings:
        """Returns the settings for one start of a server. With ``reads_vary``, it draws the way of reading again."""
        hold_ticks, by_quorum = self.hold_ticks, self.quorum_reads
        if self.reads_vary:
            hold_ticks = rnd.choice((0, hold_ticks // 2, hold_ticks, hold_ticks))
            by_quorum = by_quorum and rnd.random() < 0.5
        return replace(
            self.settings,
            read_lease_us=hold_ticks * TICK_US * 100 // (100 + self.drift_percent),
            read_lease_drift_percent=self.drift_percent,
            quorum_reads=int(by_quorum),
        )

    @property
    def changes(self) -> bool:
        """Whether the members of the cluster change."""
        return bool(self.rates.get("change"))

    @property
    def message_bytes_max(self) -> int:
        """Maximum size of a message that a simulated peer accepts. Real peers accept at least 16 MiB."""
        # In runs with objects or many leases, a single frame can exceed the size limit of an entry.
        frame_bytes_max = self.replica.frame_bytes_max if self.objects or self.grants else 0
        return 2 * max(self.settings.entry_bytes_max, frame_bytes_max) + self.settings.chunk_bytes_max

    @property
    def quorum(self) -> QuorumSizes:
        """The quorums of the first members."""
        count, phase2 = self.servers, self.phase2
        return QuorumSizes.flexible(count, phase2) if phase2 else QuorumSizes.majority(count)

    @property
    def losable(self) -> int:
        """Number of servers that may lose their disks permanently while the others can continue."""
        return self.servers - max(self.quorum.phase1, self.quorum.phase2)

    def but(self, changes: Mapping[str, Any]) -> "Scenario":
        """Returns this scenario with other values for fields, features or the rates of faults. Raises ConfigError."""
        fields = {name_for_members(name): value for name, value in changes.items()}
        rates = {name: fields.pop(name) for name in list(fields) if name in MEMBER_FAULTS}
        for name, value in [*fields.items(), *rates.items()]:
            _check_value(name, value)
        switches = {name.value: fields.pop(name) for name in Feature if name in fields}
        fields["features"] = _switched(fields.get("features", self.features), switches)
        servers = fields.get("servers", self.servers)
        ticks = fields.setdefault("tick_units", tuple(islice(cycle(self.tick_units), servers)))
        if len(ticks) != servers:
            raise ConfigError(f"tick_units has {len(ticks)} ticks for {servers} servers; give one for each")
        phase2 = fields.setdefault("phase2", self.phase2 if self.phase2 <= servers else 0)
        if not 0 <= phase2 <= servers:
            raise ConfigError(
                f"a phase-2 quorum of {phase2} is impossible with {servers} servers; 0 means a majority"
            )
        rates = {**self.rates, **fields.pop("rates", {}), **rates}
        return replace(self, **fields, rates=rates)


def _switched(features: frozenset[Feature], changes: Mapping[str, Any]) -> frozenset[Feature]:
    return frozenset(each for each in Feature if changes.get(each, each in features))


def _check_value(name: str, value: Any) -> None:
    """Raises ConfigError unless ``name`` is a parameter, and ``value`` has its type and is within its bounds."""
    hints: dict[str, Any] = {key: each.type for key, each in Scenario.__dataclass_fields__.items()}
    hints |= dict.fromkeys(MEMBER_FAULTS, Share) | dict.fromkeys(map(str, Feature), bool)
    if (hint := hints.get(name)) is None:
        raise ConfigError(f"a scenario has no parameter {name!r}; it has {', '.join(hints)}")
    kind, *bounds = get_args(hint) if get_origin(hint) is Annotated else (get_origin(hint) or hint,)
    if not _is_a(kind, value):
        raise ConfigError(f"{name} of a scenario must be of the type {kind.__name__}, not {value!r}")
    if name == "settings":
        value.validate()
    elif name == "rates":
        for fault, rate in value.items():
            if fault not in MEMBER_FAULTS:
                raise ConfigError(
                    f"rates has an unknown fault {fault!r}; choose from {', '.join(MEMBER_FAULTS)}"
                )
            _check_value(fault, rate)
    elif name == "tick_units":
        for units in value:
            _check_range(name, units, *TICK_RANGE)
    elif bounds:
        _check_range(name, value, *bounds)


def _is_a(kind: Any, value: Any) -> bool:
    """Like ``isinstance``, but an int counts as a float, and a bool is not a number."""
    if isinstance(value, bool):
        return kind is bool
    return isinstance(value, (int, float) if kind is float else kind)


def _check_range(name: str, value: Any, least: float, most: float) -> None:
    if not (_is_a(float, value) and least <= value <= most):
        raise ConfigError(f"{name} of a scenario is {value!r}; it must be from {least} to {most}")
