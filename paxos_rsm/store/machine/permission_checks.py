"""What a user needs to execute a command of the key-value store."""

from paxos_rsm.machines.base import Caller
from paxos_rsm.store.machine import types as t
from paxos_rsm.store.machine.access import PERMISSION_DENIED, USER_EMPTY, AccessControl
from paxos_rsm.store.machine.access_commands import Authenticate
from paxos_rsm.store.machine.store import MultiVersionStore


def refusal(
    access: AccessControl, store: MultiVersionStore, caller: Caller, command: t.Command | t.Operation
) -> t.KvError | None:
    """Returns the error if the caller lacks a permission for the command, or None. Access control must be enabled."""
    match command:  # Patterns with fields are slow, so frequent commands have none.
        case t.Range():
            return access.may(caller, command.key, command.range_end)
        case t.Put():
            # A user who could not write all keys of the lease could not revoke it either.
            return (
                access.may(caller, command.key, write=True)
                or (lease_refusal(access, store, caller, command.lease) if command.lease else None)
                or (access.may(caller, command.key) if command.prev_kv else None)
            )
        case t.DeleteRange():
            return access.may(caller, command.key, command.range_end, write=True) or (
                access.may(caller, command.key, command.range_end) if command.prev_kv else None
            )
        case t.Txn():
            # The caller may do everything in both branches, and may read every key that is compared.
            for compare in command.compare:
                error = access.may(caller, compare.key, compare.range_end)
                if error is not None:
                    return error
            for operation in (*command.success, *command.failure):
                error = refusal(access, store, caller, operation)
                if error is not None:
                    return error
            return None
        case t.LeaseGrant():
            return None if caller.revision else USER_EMPTY
        case t.LeaseRevoke() | t.LeaseKeepAlive():
            return lease_refusal(access, store, caller, command.id)
        case t.SetQuota():
            return None if caller.is_server else PERMISSION_DENIED
        case t.SetRules():
            return None  # from a client it is an unknown command, as in earlier versions
        case t.Compact() if caller.is_server:
            return None
        case Authenticate():
            return None  # the server has compared the password
    return access.may_administer(caller)


def lease_refusal(
    access: AccessControl, store: MultiVersionStore, caller: Caller, lease: int, *, write: bool = True
) -> t.KvError | None:
    """Returns an error unless the caller may write (or read) all keys of a lease. The lease need not exist."""
    if not caller.revision:
        return USER_EMPTY
    found = store.lease(lease) if lease else None
    if found is None or access.may_administer(caller) is None:
        return None
    errors = (access.may(caller, key, write=write) for key in found.attached)
    return next(filter(None, errors), None)
