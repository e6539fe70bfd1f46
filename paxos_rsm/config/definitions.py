"""Defines the settings of a server: flag, default, help text and check of each, and the rules between them.

:data:`OPTIONS` lists the fields of :class:`ServerConfig` and :class:`Tuning` with their name in each source. Flags and
defaults are etcd's if etcd has them.

All initial members compute the same ids. The cluster id follows from the token, the initial members and the backup that
they were restored from. A member id follows from the token, the member's name and its peer URL. A server that joins a
running cluster (``--initial-cluster-state existing``) gets its ids from there and stores them in its data directory.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, partial
from hashlib import blake2b
from itertools import combinations
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from paxos_rsm.config.checks import (
    UNSPECIFIED_HOSTS,
    Check,
    OneOf,
    auth_token_options,
    check_cipher_suites,
    check_hosts,
    check_initial_cluster,
    check_machine,
    check_name,
    check_objects,
    check_origins,
    check_peer_urls,
    check_retention,
    check_text,
    check_tls_version,
    check_urls,
    own_address,
    parse_initial_cluster,
    ports_of,
    url_address,
)
from paxos_rsm.errors import ConfigError
from paxos_rsm.net.addresses import is_secure, parse_host_address, socket_path
from paxos_rsm.util import units
from paxos_rsm.util.os.home import with_home
from paxos_rsm.util.structs import record

ENVIRONMENT_PREFIX = "PAXOS_RSM_"

FRAME_OVERHEAD_BYTES = 1024
"""Maximum overhead of a frame with one command: session, sequence numbers, lengths."""

ID_BITS = 63
KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
DAY_MS = 86_400_000

LOGGED_BYTES_MAX = 32 * MIB - 64 * KIB
"""Maximum bytes of a request or a batch, whatever the settings. With its overhead, it fits into a record of the log."""

IDENTITY = "identity"
"""A file in every data directory (slot_log/datadir/identity.py)."""

# ---- the settings ----------------------------------------------------------------------------------------


def setting(default: Any, check: Check, description: str, flag: str = "", *, tls: bool = False) -> Any:
    """Defines a dataclass field that is a setting. Its flag has the field's name by default."""
    return field(default=default, metadata={"setting": (check, description, flag, tls)})


def number(
    default: int, least: int, most: int, description: str, flag: str = "", *, tls: bool = False
) -> Any:
    """Defines a setting that is a whole number from ``least`` to ``most``."""

    def check(value: object) -> None:
        if type(value) is not int:
            raise ConfigError(f"{value!r} is not a whole number")
        if not least <= value <= most:
            raise ConfigError(f"{value} is not within {least}..{most}")

    return setting(default, check, description, flag, tls=tls)


switch = partial(setting, False, bool)
tls_setting = partial(setting, tls=True)
tls_file = partial(tls_setting, "", check_text)
tls_switch = partial(switch, tls=True)


@dataclass(frozen=True)
class Tuning:
    """Times, sizes and limits, which should be the same on all members. The defaults suit members in one region."""

    tick_ms: int = number(25, 1, 1_000, "time per tick of the protocol's clock")
    heartbeat_ms: int = number(
        50,
        1,
        10_000,
        "time between heartbeats; the interval may double while the cluster has a leader",
        "heartbeat-interval",
    )
    election_timeout_ms: int = number(
        500,
        10,
        50_000,
        "time without a heartbeat from the leader before an election; longer on high-latency links",
        "election-timeout",
    )
    request_bytes_max: int = number(
        1_572_864, KIB, 64 * MIB, "maximum size of a client's request", "max-request-bytes"
    )
    entry_bytes_max: int = number(
        1_572_864 + 64 * KIB,
        4 * KIB,
        128 * MIB,
        "maximum size of an entry in the log; a larger request gets a separate entry",
    )
    log_segment_bytes: int = number(64 * MIB, 64 * KIB, GIB, "size of each write-ahead log file")
    window_entries: int = number(
        8, 1, 4_096, "maximum number of proposed but undecided entries that the leader keeps in flight"
    )
    pending_bytes_max: int = number(
        64 * MIB,
        MIB,
        4 * GIB,
        "maximum size of requests queued at this server; large requests may use a sixteenth of this at a time",
    )
    results_bytes_max: int = number(
        16 * MIB, 64 * KIB, GIB, "maximum size of unread results buffered per client stream"
    )
    unary_in_flight_max: int = number(8_192, 1, 1_000_000, "maximum number of unary requests in progress")
    watch_stream_bytes_max: int = number(
        4 * MIB, 64 * KIB, GIB, "maximum size of unread events buffered per watch stream"
    )
    watch_stall_ms: int = number(
        DAY_MS,
        100,
        7 * DAY_MS,
        "time before a watch stream with a full buffer is closed if its client reads nothing",
    )
    watch_fragment_bytes: int = number(
        2 * MIB, 4 * KIB, GIB, "maximum size of a response to a watch that accepts fragments"
    )
    watch_progress_notify_ms: int = number(
        600_000, 100, DAY_MS, "time between progress notifications to a watch that requests them"
    )
    watches_bytes_max: int = number(
        256 * MIB,
        64 * KIB,
        64 * GIB,
        "maximum memory for all watches on this server; each watch counts as the size of its keys plus 1 KiB",
    )
    peer_queue_bytes_max: int = number(64 * MIB, MIB, 4 * GIB, "maximum size of messages queued for one peer")
    session_timeout_ms: int = number(
        60_000, 1_000, DAY_MS, "time without contact before a client's session may expire"
    )
    request_timeout_ms: int = number(7_000, 100, 600_000, "timeout for requests without a deadline")
    shutdown_grace_ms: int = number(
        5_000, 0, 600_000, "time that a stopping server waits for requests in progress"
    )
    snapshot_log_bytes: int = number(
        64 * MIB,
        64 * KIB,
        64 * GIB,
        "log size that triggers a snapshot; raised to a quarter of the last snapshot's size if that is larger. "
        "Servers stagger their snapshots by starting up to 25% earlier",
    )
    snapshot_rate_bytes_per_s: int = number(
        128 * MIB,
        64 * KIB,
        64 * GIB,
        "maximum snapshot data sent to another server per second",
    )
    quota_backend_bytes: int = number(
        0,
        -1,
        1_024 * GIB,
        "maximum size of the key-value store; 0: keep the current quota, -1: no limit",
    )
    auto_compaction_mode: str = setting(
        "periodic",
        OneOf("periodic", "revision"),
        "unit of --auto-compaction-retention: periodic (time) or revision",
    )
    auto_compaction_retention: str = setting(
        "",
        check_retention,
        "history that automatic compaction keeps, as a number of hours, a duration such as 1h30m, or a number of "
        "revisions; 0: keep all; not set: a new cluster discards the older half when a write needs the space",
    )
    read_lease_ms: int = number(
        0,
        0,
        10_000,
        "time for which the leader may serve reads after a quorum has confirmed it; 0: confirm every read",
    )
    read_lease_drift_percent: int = number(
        10,
        0,
        1_000,
        "percent by which a member's clock may run faster than another's; used only with --read-lease-ms",
    )
    quorum_reads: int = number(
        0, 0, 1, "if 1, followers confirm reads with a quorum of members instead of the leader"
    )
    phase2_quorum: int = number(
        0, 0, 127, "number of votes needed to decide an entry (Flexible Paxos); 0: a majority"
    )
    auth_token_ttl: int = number(300, 1, 31_536_000, "time until an unused login token expires")
    bcrypt_cost: int = number(
        10, 4, 31, "bcrypt cost factor for hashing passwords (log2 of the number of rounds)"
    )
    auth_token: str = setting(
        "simple",
        auth_token_options,
        "type of login token: simple, or a signed JWT such as jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m",
    )
    max_txn_ops: int = number(
        128, 1, 2**31 - 1, "maximum number of conditions in a transaction, and of operations in each branch"
    )
    object_timeout_ms: int = number(
        10_000,
        10,
        DAY_MS,
        "maximum duration of one command or query of a replicated object",
        "object-timeout",
    )
    object_memory_bytes: int = number(
        0,
        0,
        1024 * GIB,
        "maximum memory of the process that runs the commands of objects; 0 means half of the server's memory limit",
    )
    compare_states_ms: int = number(
        250,
        0,
        60_000,
        "longest digest() for which a member of a service or raw state machine pauses to compare whole states, at most "
        "half the election timeout; 0 disables the comparison",
    )
    pause_timeout_ms: int = number(
        60_000,
        1_000,
        DAY_MS,
        "longest time for which an upgrade pauses the commands of a service until the next member has the new code",
    )

    def validate(self) -> None:
        """Raises ConfigError if a value or a combination of values is invalid. The message names the flag."""
        _check_fields(self)
        if self.tick_ms > self.heartbeat_ms:
            raise ConfigError(
                f"--tick-ms {self.tick_ms} is longer than --heartbeat-interval {self.heartbeat_ms}: "
                "time is counted in ticks; shorten the tick"
            )
        if self.election_timeout_ms < 5 * self.heartbeat_ms:
            raise ConfigError(
                f"--election-timeout {self.election_timeout_ms} is less than 5 times --heartbeat-interval "
                f"{self.heartbeat_ms}: a few late heartbeats would depose a healthy leader"
            )
        if self.read_hold_us > self.election_timeout_ms * 1_000:
            raise ConfigError(
                f"--read-lease-ms {self.read_lease_ms} and --read-lease-drift-percent {self.read_lease_drift_percent} "
                f"make members wait for longer than --election-timeout {self.election_timeout_ms} before they follow "
                "another leader: shorten the lease"
            )
        if self.auto_compaction_mode == "revision" and not (self.auto_compaction_retention or "0").isdigit():
            raise ConfigError(
                f"--auto-compaction-retention {self.auto_compaction_retention} is a time, and --auto-compaction-mode "
                "is revision: give a number of revisions, or --auto-compaction-mode periodic"
            )

    @property
    def quota_bytes(self) -> int:
        """The quota for the state machine, where 0 means no limit. Without the setting, it is etcd's default."""
        return max(0, self.quota_backend_bytes or 2 * GIB)

    @property
    def command_bytes_max(self) -> int:
        """Maximum size of a command: ``request_bytes_max``, as far as the log can store it."""
        return min(self.request_bytes_max, LOGGED_BYTES_MAX)

    @property
    def frame_bytes_max(self) -> int:
        """Maximum size of a frame: a command of ``command_bytes_max`` and its overhead."""
        return self.command_bytes_max + FRAME_OVERHEAD_BYTES

    @property
    def large_requests_bytes(self) -> int:
        """Maximum total size of the large requests that are executed at once (net/builtin/memory_budget.py)."""
        return self.pending_bytes_max // 16

    @property
    def read_hold_us(self) -> int:
        """Microseconds for which a member that has confirmed a leader follows no other (paxos/read_leases.py)."""
        return self.read_lease_ms * (100 + self.read_lease_drift_percent) * 10

    @property
    def heartbeat_ticks(self) -> int:
        """``heartbeat_ms`` in whole ticks, at least one."""
        return max(1, round(self.heartbeat_ms / self.tick_ms))

    @property
    def election_timeout_ticks(self) -> int:
        """``election_timeout_ms`` in whole ticks, rounded up."""
        return -(-self.election_timeout_ms // self.tick_ms)


@dataclass(frozen=True)
class ServerConfig:
    """Settings of one server: its name, addresses, data directory and peers.

    :attr:`directory`, :attr:`client_urls` and :attr:`members` replace empty values with their defaults.
    """

    name: str = setting("default", check_name, "name of this member")
    data_dir: str = setting("", check_text, "data directory; default: NAME.paxos")
    listen_client_urls: tuple[str, ...] = setting(
        ("http://127.0.0.1:2379",), check_urls, "URLs to listen on for clients, separated by commas"
    )
    advertise_client_urls: tuple[str, ...] = setting(
        (), check_urls, "URLs at which clients reach this member; default: --listen-client-urls"
    )
    listen_peer_urls: tuple[str, ...] = setting(
        ("http://127.0.0.1:2380",), check_peer_urls, "URLs to listen on for peers, separated by commas"
    )
    listen_http_urls: tuple[str, ...] = setting(
        (),
        check_urls,
        "additional URLs for the HTTP endpoints (health, metrics, etcd's JSON API) that the client port also serves",
    )
    cors: tuple[str, ...] = setting(
        (),
        check_origins,
        "origins of web pages that may use the HTTP API, separated by commas; *: all; default: none",
    )
    initial_advertise_peer_urls: tuple[str, ...] = setting(
        (), check_peer_urls, "URL at which peers reach this member; default: the one in --initial-cluster"
    )
    initial_cluster: str = setting(
        "", check_initial_cluster, "initial members, as n1=http://host:2380,...; default: only this member"
    )
    peer_dial_urls: str = setting(
        "",
        check_initial_cluster,
        "alternative URLs for reaching peers through NAT or a proxy, as n2=http://host:port,...",
    )
    initial_cluster_token: str = setting(
        "paxos-cluster", check_text, "distinguishes clusters with the same initial members"
    )
    initial_cluster_state: str = setting(
        "new", OneOf("new", "existing"), "`new` to create a cluster, or `existing` to join a running one"
    )
    machine: str | None = setting(
        None,
        check_machine,
        "state machine to run instead of the key-value store, as package.module:Class; use --object to keep the store",
    )
    log_level: str = setting(
        "info",
        OneOf("debug", "info", "warning", "error"),
        "lowest level that is logged: debug, info, warning or error",
    )
    log_format: str = setting(
        "text", OneOf("text", "json"), "format of the log: text (key=value) or json (one object per line)"
    )
    tuning: Tuning = field(default_factory=Tuning)
    joined_ids: tuple[int, int] | None = field(default=None, repr=False)
    """Cluster id and member id from a running cluster; see :meth:`joined_as`."""
    restored_from: str = field(default="", repr=False)
    """Checksum of the backup that the cluster was restored from; empty if there is none."""
    listen_metrics_urls: tuple[str, ...] = setting(
        (),
        check_urls,
        "additional URLs for monitoring only (health and metrics), for probes without a certificate",
    )
    host_whitelist: tuple[str, ...] = setting(
        (),
        check_hosts,
        "host names accepted in the Host header of plain HTTP requests, separated by commas; default: all",
    )
    cert_file: str = tls_file(
        "certificate that this server presents to clients, followed by any intermediate certificates (PEM)"
    )
    key_file: str = tls_file("private key of --cert-file; default: it is in the same file")
    trusted_ca_file: str = tls_file("CAs that sign client certificates; clients then need a certificate")
    client_cert_auth: bool = tls_switch(
        "require clients to present a certificate; implied by --trusted-ca-file"
    )
    client_cert_allowed_hostname: tuple[str, ...] = tls_setting(
        (), check_hosts, "host names, one of which a client's certificate must contain; default: any"
    )
    client_crl_file: str = tls_file(
        "certificate revocation list (CRL) for clients, and for callers of the service port"
    )
    auto_tls: bool = tls_switch(
        "encrypt client connections with a self-signed certificate generated at startup, without authentication"
    )
    peer_cert_file: str = tls_file(
        "certificate that this member presents to peers; it must cover the host in the member's peer URL"
    )
    peer_key_file: str = tls_file("private key of --peer-cert-file; default: it is in the same file")
    peer_trusted_ca_file: str = tls_file("CAs that sign member certificates; peers then need a certificate")
    peer_client_cert_auth: bool = tls_switch(
        "require peers to present a certificate; implied by --peer-trusted-ca-file"
    )
    peer_cert_allowed_cn: tuple[str, ...] = tls_setting(
        (), check_text, "common names allowed in peer certificates; default: any"
    )
    peer_cert_allowed_hostname: tuple[str, ...] = tls_setting(
        (),
        check_hosts,
        "host names, one of which a peer's certificate must contain in addition to the peer's own host; default: "
        "any",
    )
    peer_crl_file: str = tls_file("certificate revocation list (CRL) for peers")
    peer_auto_tls: bool = tls_switch(
        "encrypt connections between members with self-signed certificates generated at startup, without "
        "authentication"
    )
    self_signed_cert_validity: int = number(
        1, 1, 100, "years for which the certificates of --auto-tls and --peer-auto-tls are valid", tls=True
    )
    tls_min_version: str = tls_setting(
        "TLS1.2", check_tls_version, "oldest version of TLS that is accepted: TLS1.2 or TLS1.3"
    )
    tls_max_version: str = tls_setting(
        "", check_tls_version, "newest version of TLS that is accepted; default: the newest available"
    )
    cipher_suites: tuple[str, ...] = tls_setting(
        (),
        check_cipher_suites,
        "cipher suites for TLS 1.2, by their IANA or Go names; default: OpenSSL's choice",
    )
    insecure: bool = tls_switch(
        "allow ports beyond loopback without TLS, and a peer port without a CA. Only for protected networks"
    )
    audit_log: str = setting(
        "",
        check_text,
        "file that records as JSON lines each user's operations on keys, if access control is on, and the edits of a "
        "service's state; default: none",
    )
    warning_unary_request_ms: int = number(
        300,
        0,
        DAY_MS,
        "time after which a request is logged as slow, with a timing breakdown; 0: never",
        "warning-unary-request-duration",
    )
    enable_distributed_tracing: bool = switch(
        "send request spans to an OpenTelemetry collector (requires the `otel` extra)"
    )
    distributed_tracing_address: str = setting(
        "",
        parse_host_address,
        "address of the collector, for OTLP over gRPC; default: OTEL_EXPORTER_OTLP_ENDPOINT, or localhost:4317",
    )
    distributed_tracing_service_name: str = setting(
        "", check_text, "name of the service in the spans; default: OTEL_SERVICE_NAME, or paxos-rsm"
    )
    distributed_tracing_sampling_rate: int = number(
        0,
        0,
        1_000_000,
        "number of requests per million to trace; requests that the client is tracing are always included",
    )
    objects: tuple[str, ...] = setting(
        (),
        check_objects,
        "replicated objects to serve alongside the key-value store, as comma-separated NAME=package.module:Class; a "
        "NAME that ends in / declares a folder of objects",
        "object",
    )
    first_name: str = field(default="", repr=False)
    """Name recorded in the data directory, which a later rename does not change. Empty if there is no directory yet."""
    log_outputs: tuple[str, ...] = setting(
        ("stderr",), check_text, "where the log goes: stderr, stdout or files, separated by commas"
    )
    enable_grpc_gateway: bool = setting(
        True,
        bool,
        "serve etcd's JSON API, which the web page needs, and the methods of a gRPC service over HTTP",
    )
    max_concurrent_streams: int = number(
        16_384, 0, 2**32 - 1, "maximum number of open calls on a client's connection; 0: no limit"
    )
    keepalive_interval_ms: int = number(
        10_000,
        0,
        7 * DAY_MS,
        "period of inactivity before the server pings a client; 0: never",
        "grpc-keepalive-interval",
    )
    keepalive_timeout_ms: int = number(
        5_000,
        0,
        7 * DAY_MS,
        "time that a client has to answer a ping; 0: no pings; if unset, a client without open calls has 2 hours",
        "grpc-keepalive-timeout",
    )
    distributed_tracing_instance_id: str = setting(
        "", check_text, "name of this server in the spans; default: --name"
    )
    peer_client_cert_file: str = tls_file(
        "certificate for the connections that this member opens to peers; default: --peer-cert-file"
    )
    peer_client_key_file: str = tls_file(
        "private key of --peer-client-cert-file; default: it is in the same file"
    )
    ancestors: tuple[int, ...] = field(default=(), repr=False)
    """Ids of the clusters that this one was restored or forced from, newest first. The server sets it."""
    return_free_memory: bool = setting(
        True, bool, "return free heap memory to the system after compactions and bursts (glibc only)"
    )
    peer_transport: str = setting(
        "builtin", OneOf("builtin", "grpcio"), "the gRPC library for peer connections: `builtin` or `grpcio`"
    )
    listen_service_urls: tuple[str, ...] = setting(
        (), check_urls, "additional URLs that serve only the gRPC service of --machine, health and reflection"
    )
    service_trusted_ca_file: str = tls_file(
        "CAs that sign the certificates of callers at --listen-service-urls; a certificate names its caller"
    )
    sets_keepalive_timeout: bool = field(default=False, repr=False, compare=False)
    """Whether a flag, a variable or a file sets ``keepalive_timeout_ms``, even to its default."""
    service_cors: tuple[str, ...] = setting(
        (),
        check_origins,
        "origins of web pages that may call the service at --listen-service-urls, separated by commas; default: none",
    )

    def validate(self) -> None:
        """Raises ConfigError if a value or a combination of values is invalid. The message names the flag."""
        _check_fields(self)
        self.tuning.validate()
        listening = {
            "--listen-client-urls": self.listen_client_urls,
            "--listen-peer-urls": self.listen_peer_urls,
            "--listen-http-urls": self.listen_http_urls,
            "--listen-metrics-urls": self.listen_metrics_urls,
            "--listen-service-urls": self.listen_service_urls,
        }
        for flag in ("--listen-client-urls", "--listen-peer-urls"):
            if not listening[flag]:
                raise ConfigError(f"{flag} is empty: a server needs an address to listen on")
        for (flag_a, urls_a), (flag_b, urls_b) in combinations(listening.items(), 2):
            both = set(map(own_address, urls_a)) & set(map(own_address, urls_b))
            if both:
                raise ConfigError(
                    f"{flag_a} and {flag_b} both name {', '.join(sorted(both))}; "
                    "clients, peers and HTTP need separate ports"
                )
        store_only = {
            "--object": self.objects,
            "--quota-backend-bytes": self.tuning.quota_backend_bytes,
            "--max-txn-ops": self.tuning.max_txn_ops != Tuning().max_txn_ops,
            "--auto-compaction-retention": self.tuning.auto_compaction_retention not in ("", "0"),
        }
        for flag, is_given in store_only.items():
            if self.machine is not None and is_given:
                raise ConfigError(
                    f"{flag} is for the key-value store, and --machine names another: leave it out"
                )
        if self.service_cors and not self.listen_service_urls:
            raise ConfigError("--service-cors needs --listen-service-urls")
        if self.peer_transport == "grpcio":
            self._validate_grpcio()
        self._validate_tls()
        if not self.advertise_client_urls:  # commands for etcd often advertise 0.0.0.0; the log warns of it
            _check_reachable("--advertise-client-urls", self.client_urls)
        if len(self.initial_advertise_peer_urls) > 1:
            raise ConfigError("--initial-advertise-peer-urls names more than one URL; a member has one")
        self._validate_cluster()

    def _validate_tls(self) -> None:
        """Raises ConfigError if the TLS settings are incomplete or contradict each other."""
        client_side = self.listen_client_urls + self.listen_http_urls + self.listen_metrics_urls
        _check_certificate(
            "", client_side + self.listen_service_urls, self.cert_file, self.key_file, self.auto_tls
        )
        if self.service_trusted_ca_file and set(map(is_secure, self.listen_service_urls)) != {True}:
            raise ConfigError("--service-trusted-ca-file needs --listen-service-urls, all with https://")
        if self.service_trusted_ca_file and "*" in self.service_cors:
            raise ConfigError(
                "--service-cors must name each origin, or any page could use a caller's certificate"
            )
        _check_certificate(
            "peer-", self.listen_peer_urls, self.peer_cert_file, self.peer_key_file, self.peer_auto_tls
        )
        _check_certificate("peer-client-", (), self.peer_client_cert_file, self.peer_client_key_file, False)
        of_clients = ("client_cert_auth", "client_cert_allowed_hostname")
        of_peers = (
            "peer_client_cert_auth",
            "peer_cert_allowed_cn",
            "peer_cert_allowed_hostname",
            "peer_crl_file",
        )
        for prefix, ca_file, names in (
            ("", self.trusted_ca_file, of_clients),
            ("", self.trusted_ca_file or self.service_trusted_ca_file, ("client_crl_file",)),
            ("peer-", self.peer_trusted_ca_file, of_peers),
        ):
            for name in names:
                if getattr(self, name) and not ca_file:
                    raise ConfigError(
                        f"--{name.replace('_', '-')} needs --{prefix}trusted-ca-file, the CA that signs the "
                        "certificates. Without it, the server asks for no certificate"
                    )
        if self.peer_auto_tls and self.peer_trusted_ca_file and not self.peer_cert_file:
            raise ConfigError(
                "--peer-auto-tls makes certificates that no CA has signed, and --peer-trusted-ca-file requires "
                "signed ones: give --peer-cert-file and --peer-key-file instead"
            )
        if self.tls_max_version and self.tls_max_version < self.tls_min_version:
            raise ConfigError(
                f"--tls-max-version {self.tls_max_version} is older than --tls-min-version {self.tls_min_version}"
            )

    def _validate_grpcio(self) -> None:
        """Raises ConfigError for the settings that grpcio would ignore."""
        urls, ca_file = self.listen_peer_urls, self.peer_trusted_ca_file
        has_tls = any((ca_file, self.peer_cert_file, self.peer_client_cert_file, *map(is_secure, urls)))
        unsupported = {
            "--peer-auto-tls": self.peer_auto_tls,
            "--peer-cert-allowed-cn": self.peer_cert_allowed_cn,
            "--peer-cert-allowed-hostname": self.peer_cert_allowed_hostname,
            "--peer-crl-file": self.peer_crl_file,
            "--cipher-suites": has_tls and self.cipher_suites,
            "--tls-min-version TLS1.3": has_tls and self.tls_min_version == "TLS1.3",
            "--tls-max-version TLS1.2": has_tls and self.tls_max_version == "TLS1.2",
            "TLS without --peer-trusted-ca-file": has_tls and not ca_file,
            "http:// and https:// on one port of --listen-peer-urls": any(p.is_mixed for p in ports_of(urls)),
            "a Unix socket in --listen-peer-urls": any(map(socket_path, urls)),
        }
        if given := ", ".join(name for name, is_given in unsupported.items() if is_given):
            raise ConfigError(f"--peer-transport grpcio does not support {given}; use `builtin`")

    def _validate_cluster(self) -> None:
        """Checks that the initial cluster agrees with this member's name, peer URL and quorum size."""
        members = self.members
        if self.name not in members:
            if (self.directory / IDENTITY).exists():
                return  # the server may have a new name, see `renamed` in server/bootstrap/joining.py
            raise ConfigError(
                f"--initial-cluster names {', '.join(members)}, but not this member, --name {self.name}"
            )
        if len(members) > 1:
            _check_reachable("--initial-advertise-peer-urls", (self.peer_url,))
        advertised = [url.rstrip("/") for url in self.initial_advertise_peer_urls]
        spellings = {url.replace("//localhost:", "//127.0.0.1:") for url in (*advertised, self.peer_url)}
        if len(spellings) > 1:
            raise ConfigError(
                f"--initial-cluster says {self.name}={members[self.name]}, "
                f"--initial-advertise-peer-urls says {advertised[0]}; they must be the same"
            )
        if self.name in self.peer_dial:
            raise ConfigError(
                f"--peer-dial-urls names {self.name}, which is this server itself: name only other members"
            )
        phase2 = self.tuning.phase2_quorum
        if phase2 > len(members) and not self.joins:
            raise ConfigError(f"--phase2-quorum {phase2} is more than the {len(members)} members there are")

    @property
    def directory(self) -> Path:
        """The data directory: ``data_dir``, or ``NAME.paxos`` in the working directory.

        Earlier releases kept quotes around the value, so a data directory that they created may have quotes in its
        name.
        """
        path = with_home(self.data_dir or f"{self.name}.paxos")
        if not self.data_dir or os.path.exists(path / IDENTITY):
            return path
        quoted = (Path(f"{quote}{self.data_dir}{quote}") for quote in "'\"")
        return next((each for each in quoted if (each / IDENTITY).exists()), path)

    @cached_property
    def members(self) -> Mapping[str, str]:
        """Peer URLs of the initial members by name. Only this member if ``initial_cluster`` is empty."""
        if self.initial_cluster:
            return parse_initial_cluster(self.initial_cluster)
        own = self.initial_advertise_peer_urls or self.listen_peer_urls
        return {self.name: own[0].rstrip("/")}

    @cached_property
    def peer_dial(self) -> Mapping[str, str]:
        """Alternative URLs for reaching current or future peers, keyed by member name."""
        return parse_initial_cluster(self.peer_dial_urls) if self.peer_dial_urls else {}

    def dial_url(self, name: str, peer_url: str) -> str:
        """Returns the URL at which this server connects to the member ``name``, whose peer URL is ``peer_url``.

        ``--peer-dial-urls`` replaces the peer URL from ``--initial-cluster``, but not a later one.
        """
        known = self.members.get(name, peer_url)
        return self.peer_dial.get(name, peer_url) if url_address(known) == url_address(peer_url) else peer_url

    @property
    def joins(self) -> bool:
        """Whether this server joins a running cluster."""
        return self.initial_cluster_state == "existing"

    @property
    def urls_to_ask(self) -> dict[str, str]:
        """URLs at which a joining server asks for the members, with the peer URL of each."""
        return {self.dial_url(name, url): url for name, url in self.members.items() if name != self.name}

    def joined_as(self, cluster_id: int, member_id: int) -> "ServerConfig":
        """Returns this configuration with ids from a running cluster or the data directory.

        A server that has joined needs them at every start, because addresses may have changed since.
        """
        return replace(self, joined_ids=(cluster_id, member_id))

    @property
    def peer_url(self) -> str:
        """URL at which peers reach this server."""
        return self.members[self.name]

    @property
    def client_urls(self) -> tuple[str, ...]:
        """URLs at which clients reach this server."""
        return tuple(url.rstrip("/") for url in self.advertise_client_urls or self.listen_client_urls)

    @cached_property
    def cluster_id(self) -> int:
        """ID of the cluster. All initial members compute the same value."""
        if self.joined_ids is not None:
            return self.joined_ids[0]
        named = [f"{name}={url}" for name, url in sorted(self.members.items())]
        # Members that were restored from different backups must not form a cluster.
        founded_on = [f"restored from {self.restored_from}"] if self.restored_from else []
        return _id_of("cluster", self.initial_cluster_token, *named, *founded_on)

    @property
    def member_ids(self) -> dict[str, int]:
        """Member ids by name. A server that has joined knows only its own; the others are 0."""
        if self.joined_ids is not None:
            return {name: self.joined_ids[1] if name == self.name else 0 for name in self.members}
        token = self.initial_cluster_token
        return {name: member_id_of(name, url, token) for name, url in self.members.items()}

    @property
    def member_id(self) -> int:
        return self.member_ids[self.name]


def member_id_of(name: str, peer_url: str, token: str) -> int:
    """Computes the id of an initial member."""
    return _id_of("member", token, name, peer_url)


def substitute_id_of(member_id: int) -> int:
    """Computes the id of the member that replaces another one, so that a repeated replacement finds its result."""
    return _id_of("substitute", f"{member_id:x}")


def _id_of(*parts: str) -> int:
    """Hashes texts to 63 bits, which fit the signed integers of other languages. Never returns 0."""
    hashed = blake2b(digest_size=8)
    for part in parts:
        data = part.encode()  # with its length, so that different lists never hash the same bytes
        hashed.update(len(data).to_bytes(4, "big") + data)
    return int.from_bytes(hashed.digest(), "big") >> (64 - ID_BITS) or 1


def _check_certificate(
    prefix: str, urls: tuple[str, ...], cert_file: str, key_file: str, is_auto: bool
) -> None:
    """Raises ConfigError if a TLS URL or a key lacks its certificate. ``prefix`` starts the names of the flags."""
    secure = [url for url in urls if is_secure(url)]
    if secure and not cert_file and not is_auto:
        raise ConfigError(
            f"{secure[0]} needs a certificate for TLS: give --{prefix}cert-file and --{prefix}key-file, or "
            f"--{prefix}auto-tls, which only encrypts"
        )
    if key_file and not cert_file:
        raise ConfigError(f"--{prefix}key-file is of no use without --{prefix}cert-file")


def _check_reachable(flag: str, urls: tuple[str, ...]) -> None:
    for url in urls:
        if not socket_path(url) and urlsplit(url).hostname in UNSPECIFIED_HOSTS:
            raise ConfigError(
                f"other machines cannot connect to {url}; give the address of this server with {flag}"
            )


def _check_fields(config: ServerConfig | Tuning) -> None:
    """Checks each value that is not the default, without converting it."""
    for option in OPTIONS:
        if option.tuning != isinstance(config, Tuning):
            continue
        value = getattr(config, option.field)
        if value is option.default:
            continue
        if type(value) is not option.kind:
            remedy = f"; write ({value!r},)" if option.kind is tuple and isinstance(value, str) else ""
            raise ConfigError(f"--{option.flag}: {value!r} is not a {option.kind.__name__}{remedy}")
        try:
            option.check(value)
        except (ConfigError, ValueError) as error:
            raise ConfigError(f"--{option.flag}: {error}") from None


# ---- the table -------------------------------------------------------------------------------------------


@record
class Option:
    """A setting with its name in each source."""

    field: str
    """Field of ServerConfig or Tuning, and key in ``flags`` of :func:`load_config`."""
    flag: str
    """Flag without the leading dashes, and key in a TOML file."""
    env: str
    default: Any
    description: str
    tuning: bool
    """Whether it is a field of Tuning."""
    check: Check
    tls: bool = False
    """Whether it is listed with the settings for TLS."""

    @property
    def kind(self) -> type:
        """Type of the value: ``int``, ``str``, ``bool``, or ``tuple`` for comma-separated strings."""
        return str if self.default is None else type(self.default)

    @property
    def unit(self) -> str:
        """Unit of a number, from the name of its field, for :func:`parse_whole`."""
        if self.field.endswith("_ms"):
            return "ms"
        return "bytes" if "_bytes" in self.field else UNITS.get(self.field, "")


UNITS = {"auth_token_ttl": "s", "quorum_reads": "switch"}
"""Units of fields whose names do not end with one."""


def _options() -> Iterator[Option]:
    for owner in (ServerConfig, Tuning):
        for each in fields(owner):
            if each.metadata:
                check, description, explicit_flag, tls = each.metadata["setting"]
                flag = explicit_flag or each.name.replace("_", "-")
                env = ENVIRONMENT_PREFIX + flag.upper().replace("-", "_")
                option = Option(each.name, flag, env, each.default, description, owner is Tuning, check, tls)
                first, semicolon, rest = description.partition(";")
                note = f" (in {unit}, or with a unit)" if (unit := units.UNITS.get(option.unit)) else ""
                yield replace(option, description=first + note + semicolon + rest)


OPTIONS = tuple(_options())


def settings_to_show(config: ServerConfig) -> dict[str, str]:
    """Returns all settings as text, by flag. The cluster token is hidden, and keys appear only as file names."""
    shown: dict[str, str] = {}
    for option in OPTIONS:
        value = getattr(config.tuning if option.tuning else config, option.field)
        if option.field == "initial_cluster_token":
            value = "default" if value == option.default else "set"
        text = ",".join(value) if isinstance(value, tuple) else value
        shown[option.flag] = "" if text is None else str(text)
    return shown
