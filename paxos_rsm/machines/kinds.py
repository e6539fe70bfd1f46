"""The kinds of state machine. Each kind would misread the log of the others."""

from enum import StrEnum


class MachineKind(StrEnum):
    """The values are stored in the identity of a data directory, and sent to peers."""

    STORE = "store"
    """The key-value store, with or without objects."""
    OBJECT = "object"
    RAW = "raw"
    SERVICE = "service"


RAW_KINDS = (MachineKind.RAW, MachineKind.SERVICE)
"""The kinds for which every member runs the user's code on each command."""


_DESCRIPTIONS: dict[str, str] = {
    MachineKind.STORE: "the key-value store (no --machine)",
    MachineKind.OBJECT: "one replicated object (--machine with a Replicated class)",
    MachineKind.RAW: "a raw state machine (--machine module:Class)",
    MachineKind.SERVICE: "a gRPC service (--machine with a ServiceMachine class)",
}


def describe_kind(kind: str) -> str:
    """Names a kind, and the flag that selects it."""
    return _DESCRIPTIONS.get(kind, "a kind of state machine that this release does not know")
