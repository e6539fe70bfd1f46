"""All errors that paxos_rsm raises on purpose. A message says what happened, to what, and what to do about it."""

__all__ = [
    "Busy",
    "ClientError",
    "CommandFailed",
    "Compacted",
    "ConfigError",
    "DeadlineExceeded",
    "DirectoryLocked",
    "DirectoryUnusable",
    "DiskFull",
    "EventsLost",
    "HistoryError",
    "IdentityMismatch",
    "InvalidArgument",
    "InvariantViolation",
    "LeaseLost",
    "LeaseNotFound",
    "LogDamaged",
    "LogIOError",
    "MachineFailed",
    "MembershipRefused",
    "OutOfRange",
    "PaxosRsmError",
    "PermissionDenied",
    "ProtocolError",
    "RefusedByCluster",
    "RequestTooLarge",
    "ResourceExhausted",
    "SessionExpired",
    "SnapshotDamaged",
    "StorageError",
    "Unauthenticated",
    "Unavailable",
    "UnknownEntry",
    "UnknownOutcome",
    "UnreadableResult",
]


class PaxosRsmError(Exception):
    """Base class of all errors that paxos_rsm raises on purpose."""


class ConfigError(PaxosRsmError):
    """A flag, a file or an argument is invalid. Nothing was started."""


class ClientError(PaxosRsmError):
    """Base class of the errors that the client library raises."""

    code: int | None = None
    """The number of the gRPC status with which a server refused the request. None if there was no such status."""


class InvalidArgument(ClientError, ValueError):
    """The request was rejected before it reached the log. Nothing was executed, and a retry would fail again."""


class LeaseNotFound(InvalidArgument):
    """The lease has expired, was revoked, or never existed."""


class PermissionDenied(InvalidArgument):
    """The user's roles do not allow the request."""


class Unauthenticated(InvalidArgument):
    """The login, token or certificate is missing or wrong. As with etcd, ``code`` can be 3 or 9 as well as 16."""


class RequestTooLarge(InvalidArgument):
    """The request exceeds a size limit of the servers, usually ``--max-request-bytes``."""


class OutOfRange(InvalidArgument):
    """The revision is compacted or in the future."""


class Compacted(OutOfRange):
    """The revision was compacted, or lost in a restore. It cannot be read, and a watch cannot continue from it."""

    def __init__(self, message: str, compact_revision: int = 0) -> None:
        super().__init__(message)
        self.compact_revision = compact_revision
        """The next revision that can be read; 0 if the server did not say."""


class EventsLost(ClientError):
    """The servers no longer have the next events of an object: the watch fell behind, or a restore has lost them."""

    def __init__(self, message: str, position: int = 0) -> None:
        super().__init__(message)
        self.position = position
        """Position from which a new watch can resume: ``object.watch(..., after=position)``."""


class CommandFailed(ClientError):
    """A method of a replicated object raised an undeclared exception or exceeded a limit. Nothing has changed."""


class UnreadableResult(ClientError):
    """A method of a replicated object was executed, but this program cannot decode its result."""


class MembershipRefused(ClientError):
    """A membership change was rejected before it reached the log.

    ``reason`` is a numeric value from ``configuration_changes.Reason``.
    """

    def __init__(self, message: str, reason: int = 0) -> None:
        super().__init__(message)
        self.reason = reason


class Unavailable(ClientError, ConnectionError):
    """There was no leader, no quorum or no reachable server. A write was not applied, so it is safe to retry.

    A membership change or a leadership transfer may still have taken effect, for example if its response was lost.
    Check the client's ``members()`` or ``status()`` before you repeat it.
    """


class ResourceExhausted(ClientError):
    """The request was not executed, because a queue or the store is full. A full store needs an operator."""


class DeadlineExceeded(ClientError, TimeoutError):
    """The deadline passed before anything was executed."""


class Busy(DeadlineExceeded):
    """The lock is held by another client, as confirmed by a server."""

    def __init__(self, message: str, name: str = "", owner: str = "") -> None:
        super().__init__(message)
        self.name = name
        """Name of the lock."""
        self.owner = owner
        """The ``owner`` of the oldest holder, or empty if that holder set none."""


class UnknownOutcome(ClientError):
    """The command may or may not take effect. To find out, read the state after a later write of this client."""


class SessionExpired(UnknownOutcome):
    """The cluster has expired this session. Commands in flight have an unknown outcome."""


class LeaseLost(ClientError):
    """The lease has expired or may have expired. Its keys are deleted, and its locks and leaderships are lost."""


class StorageError(PaxosRsmError):
    """The data directory cannot be used. The server stops."""


class DirectoryLocked(StorageError):
    """Another process uses the data directory."""


class DirectoryUnusable(StorageError):
    """The data directory cannot be created, read or written."""


class IdentityMismatch(StorageError):
    """The data directory belongs to another cluster, another member, or another format version."""


class LogDamaged(StorageError):
    """Acknowledged data in the log is damaged. The server must not vote."""


class SnapshotDamaged(StorageError):
    """A snapshot file is damaged. No vote is lost: an older snapshot or a peer has the state."""

    offset = 0
    """Position of the first damage, in bytes."""
    why = ""
    """A short description of the damage."""


class LogIOError(StorageError):
    """A write or a sync of the log failed. It is never retried, because fsync reports an error only once."""


class DiskFull(StorageError):
    """No space is left for the log."""


class ProtocolError(PaxosRsmError):
    """Base class of the errors that stop a server because the protocol cannot continue safely."""


class InvariantViolation(ProtocolError):
    """An internal invariant was violated, which indicates a bug. The server stops."""


class UnknownEntry(ProtocolError):
    """The log has an entry of a kind that this version does not know. Upgrade this server."""


class RefusedByCluster(PaxosRsmError):
    """The other members refuse this server. The message says what to do."""


class MachineFailed(PaxosRsmError):
    """The state machine raised an exception, or cannot run the log. After one in ``apply``, every replica stops."""


class HistoryError(PaxosRsmError):
    """A history for the checker cannot be read, contradicts itself, or does not fit the model."""
