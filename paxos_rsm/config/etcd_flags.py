"""Lists every flag of etcd 3.4 to 3.7 with what it means here. The help and the manual follow from this table.

A flag stands for one of our settings, or has no effect. It is refused only if ignoring it would put data at risk.
Members that ignored ``--discovery``, for example, would each found a cluster of one and accept writes.
"""

from collections.abc import Iterator, Mapping
from dataclasses import replace
from enum import Enum

from paxos_rsm.config.definitions import OPTIONS, Option
from paxos_rsm.util.structs import record

VARIABLE_PREFIX = "ETCD_"


class FlagRefusal(Enum):
    """When a flag without a meaning stops the server."""

    NEVER = "no effect"
    WITHOUT_MEMBERS = "refused at the first start without --initial-cluster"
    UNLESS_OFF = "refused unless off"


@record
class EtcdFlag:
    name: str
    option: Option | None = None
    """The setting that it stands for, if there is one."""
    is_switch: bool = False
    """Whether it may be given without a value."""
    reason: str = ""
    """Why it has no effect or is refused, or what to use instead."""
    refusal: FlagRefusal = FlagRefusal.NEVER

    @property
    def variable(self) -> str:
        return VARIABLE_PREFIX + self.name.upper().replace("-", "_")

    @property
    def is_ours(self) -> bool:
        """Whether one of our settings has this name."""
        return self.option is not None and self.option.flag == self.name


SAME = """
    name data-dir listen-client-urls advertise-client-urls listen-peer-urls initial-advertise-peer-urls
    listen-metrics-urls initial-cluster initial-cluster-token initial-cluster-state cors host-whitelist
    enable-grpc-gateway max-concurrent-streams grpc-keepalive-interval grpc-keepalive-timeout
    log-level log-format log-outputs warning-unary-request-duration
    enable-distributed-tracing distributed-tracing-address distributed-tracing-service-name
    distributed-tracing-instance-id distributed-tracing-sampling-rate
    cert-file key-file trusted-ca-file client-cert-auth client-cert-allowed-hostname client-crl-file auto-tls
    peer-cert-file peer-key-file peer-client-cert-file peer-client-key-file peer-trusted-ca-file peer-client-cert-auth
    peer-cert-allowed-cn peer-cert-allowed-hostname peer-crl-file peer-auto-tls
    self-signed-cert-validity tls-min-version tls-max-version cipher-suites
    heartbeat-interval election-timeout max-request-bytes max-txn-ops quota-backend-bytes
    auto-compaction-mode auto-compaction-retention auth-token auth-token-ttl bcrypt-cost
"""
"""Flags that are ours under the same name."""

RENAMED = {
    "listen-client-http-urls": "listen-http-urls",
    "watch-progress-notify-interval": "watch-progress-notify-ms",
    "log-output": "log-outputs",
}
"""Flags that are ours under another name."""

# In the lists below, "?" follows a switch.

WITHOUT_EFFECT = {
    "snapshot-count snapshot-catchup-entries": "snapshots are triggered by log size (--snapshot-log-bytes)",
    "max-snapshots max-wals": "old files are deleted after each snapshot",
    "wal-dir": "the log is in --data-dir",
    "unsafe-no-fsync?": "the log is always synced",
    "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes "
    "memory-mlock? experimental-stop-grpc-service-on-defrag? experimental-txn-mode-write-with-shared-buffer?": (
        "the store has no database file"
    ),
    "compaction-batch-limit compaction-sleep-interval": "compaction always runs in small steps",
    "corrupt-check-time compact-hash-check-time experimental-initial-corrupt-check? "
    "experimental-compact-hash-check-enabled?": "servers always check their files and compare their states",
    "experimental-enable-lease-checkpoint? experimental-enable-lease-checkpoint-persist?": (
        "leases of 300 s or more always have persistent checkpoints"
    ),
    "feature-gates": "the gates control etcd's internals; servers always check their files and compare their states",
    "pre-vote? initial-election-tick-advance?": "elections always use a pre-vote and never depose a healthy leader",
    "strict-reconfig-check? max-learners": "membership changes are always checked, and one learner is allowed",
    "force-new-cluster?": "a recovery needs --force-new-cluster --yes on the command line",
    "downgrade-check-time next-cluster-version-compatible?": "members agree on a protocol level when they connect",
    "raft-read-timeout raft-write-timeout grpc-keepalive-min-time socket-reuse-address? socket-reuse-port?": (
        "these connection settings are fixed"
    ),
    "client-cert-file client-key-file": "the JSON API needs no connection to the server's client port",
    "peer-skip-client-san-verification?": "a peer's certificate must cover the host in its peer URL",
    "logger log-package-levels debug?": "use --log-level and --log-format",
    "enable-log-rotation? log-rotation-config-json": "use logrotate; the server reopens a log file that was moved",
    "warning-apply-duration": "use --warning-unary-request-duration",
    "metrics": "/metrics always includes all series",
    "enable-pprof?": "pprof exists only for Go programs",
    "enable-v2? experimental-enable-v2v3 v2-deprecation proxy-dial-timeout proxy-failure-wait proxy-read-timeout "
    "proxy-refresh-interval proxy-write-timeout": "version 2 of etcd's API is not served",
    "discovery-fallback discovery-proxy discovery-srv-name discovery-token discovery-user discovery-password "
    "discovery-cacert discovery-cert discovery-key discovery-insecure-transport? discovery-insecure-skip-tls-verify? "
    "discovery-dial-timeout discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout": (
        "members are named in --initial-cluster"
    ),
}
"""Flags that are accepted and ignored, with the reason."""

OBSOLETE = """
    cluster-active-size? cluster-remove-delay? cluster-sync-interval? force? max-result-buffer? max-retry-attempts?
    peer-heartbeat-interval? peer-election-timeout? retry-interval? snapshot? v? vv? test.coverprofile? test.outputdir?
"""
"""Flags that etcd accepts and ignores."""

REFUSED = {
    "discovery discovery-srv discovery-endpoints": (
        FlagRefusal.WITHOUT_MEMBERS,
        "members are not discovered, and each would create a separate cluster; name them in --initial-cluster",
    ),
    "proxy": (
        FlagRefusal.UNLESS_OFF,
        "a server is not a proxy and would store the writes; let clients connect to the members",
    ),
    "config?": (FlagRefusal.UNLESS_OFF, "the settings in that file would be ignored; use --config-file"),
}
"""Flags that may stop the server, with the condition and the reason."""

EXPERIMENTAL = """
    watch-progress-notify-interval warning-unary-request-duration warning-apply-duration enable-distributed-tracing
    distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id
    distributed-tracing-sampling-rate snapshot-catchup-entries backend-bbolt-freelist-type
    bootstrap-defrag-threshold-megabytes memory-mlock compaction-batch-limit compaction-sleep-interval
    corrupt-check-time compact-hash-check-time downgrade-check-time peer-skip-client-san-verification max-learners
"""
"""Flags that have the prefix ``experimental-`` in some versions."""

YAML_KEYS = {
    "client-transport-security": {
        **{key: key for key in ("cert-file", "key-file", "client-cert-file", "client-key-file")},
        **{key: key for key in ("client-cert-auth", "trusted-ca-file", "auto-tls")},
        "allowed-hostname": "client-cert-allowed-hostname",
    },
    "peer-transport-security": {
        **{key: f"peer-{key}" for key in ("cert-file", "key-file", "client-cert-file", "client-key-file")},
        **{key: f"peer-{key}" for key in ("client-cert-auth", "trusted-ca-file", "auto-tls")},
        "allowed-cn": "peer-cert-allowed-cn",
        "allowed-hostname": "peer-cert-allowed-hostname",
        "skip-client-san-verification": "peer-skip-client-san-verification",
    },
    "socket-options": {"reuse-port": "socket-reuse-port", "reuse-address": "socket-reuse-address"},
    "discovery-config": {"token": "discovery-token", "client": "discovery-endpoints"},
}
"""Sections of etcd's configuration file, with the flag of each key."""

NANOSECONDS_IN_YAML = frozenset(
    ["watch_progress_notify_ms", "warning_unary_request_ms", "keepalive_interval_ms", "keepalive_timeout_ms"]
)
"""Settings for which a number without a unit in etcd's file means nanoseconds."""

ZERO_IS_DEFAULT = frozenset(
    ["watch_progress_notify_ms", "self_signed_cert_validity", "auth_token_ttl", "bcrypt_cost"]
)
"""Settings for which etcd reads 0 as the default."""


def _unsupported_flags(
    names: str, reason: str, refusal: FlagRefusal = FlagRefusal.NEVER
) -> Iterator[EtcdFlag]:
    for name in names.split():
        yield EtcdFlag(name.removesuffix("?"), None, name.endswith("?"), reason, refusal)


def _flags() -> Iterator[EtcdFlag]:
    options = {option.flag: option for option in OPTIONS}
    for name, ours in ({name: name for name in SAME.split()} | RENAMED).items():
        yield EtcdFlag(name, options[ours], options[ours].kind is bool)
    for names, reason in WITHOUT_EFFECT.items():
        yield from _unsupported_flags(names, reason)
    yield from _unsupported_flags(OBSOLETE, "etcd ignores it, too")
    for names, (refusal, reason) in REFUSED.items():
        yield from _unsupported_flags(names, reason, refusal)


def _with_experimental(flags: Mapping[str, EtcdFlag]) -> dict[str, EtcdFlag]:
    """Adds the flags' older spellings with the prefix ``experimental-``."""
    earlier = {f"experimental-{name}": flags[name] for name in EXPERIMENTAL.split()}
    return {**flags, **{name: replace(flag, name=name) for name, flag in earlier.items()}}


ETCD_FLAGS = _with_experimental({flag.name: flag for flag in _flags()})
"""All flags by name, except ``--config-file`` and ``--version``, which are not settings."""


def summary() -> list[tuple[list[str], str]]:
    """Returns etcd's flags that differ from ours, grouped by their effect here, for the help and the manual."""
    groups: dict[str, list[str]] = {}
    for flag in _flags():
        if not flag.is_ours:
            where = " in a file or variable" if flag.name == "force-new-cluster" else ""
            verdict = flag.refusal.value + where
            effect = f"means --{flag.option.flag}" if flag.option else f"{verdict}: {flag.reason}"
            groups.setdefault(effect, []).append(f"--{flag.name}")
    return [(names, effect) for effect, names in groups.items()]
