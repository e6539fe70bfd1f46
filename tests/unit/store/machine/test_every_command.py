"""Every place that must know a command of the store does know it. CONTRIBUTING.md has the recipe for a new command.

A command does not declare what it needs. The checks execute its example, and derive that from the effect.
"""

import asyncio
from typing import get_args

import pytest

from paxos_rsm.machines.base import Caller
from paxos_rsm.paxos.types import Batch, join_frames
from paxos_rsm.server.admin.log_summaries import BatchSummarizer
from paxos_rsm.server.bootstrap.machine_loading import load_store
from paxos_rsm.server.kinds import hosting_of
from paxos_rsm.server.monitoring.audit_log import described
from paxos_rsm.slot_log.codec.frames import commands_frame
from paxos_rsm.store.codec import decode_command, encode_command
from paxos_rsm.store.machine import access_commands as a
from paxos_rsm.store.machine import types as t
from paxos_rsm.testing.checks.kv_reference import KvReference
from paxos_rsm.v1.kv_pb2 import KvCommand

KEY, LEASE = b"k", 7
PUT = t.Put(KEY, b"new")
RELEASED = [
    *(t.Range(KEY), PUT, t.DeleteRange(KEY), t.Txn((), (PUT,)), t.Compact(2)),
    *(t.LeaseGrant(60, LEASE + 1), t.LeaseRevoke(LEASE), t.LeaseKeepAlive(LEASE)),
    *(t.SetQuota(10**6), t.SetRules(10**6, 0, 128), t.SetAlarm(1, t.Alarm.NO_SPACE, True)),
]
"""An example of each command of protocol level 9, except those of access control. Never add to this list."""
LATER = []
"""An example of each later command. It must succeed in a store with KEY and LEASE, and do all that the command can."""

SERVER = Caller("", 1, is_relayed=True)
RULES = t.SetRules(quota_bytes=10**6, reserve_bytes=10_000, txn_ops_max=128)
"""The rules of the stores in these checks. They must enable every command."""
RULES_OF_LEVEL_9 = t.SetRules(10**6, 0, 128, t.HALVE_ON_WRITE)
SETUP = [RULES, t.LeaseGrant(60, LEASE), t.Put(KEY, b"old" * 100), t.Put(KEY, b"old", LEASE)]


def store_after(*commands):
    store = load_store({})
    for command in (*SETUP, *commands):
        assert not isinstance(store.execute(command, SERVER), t.KvError), command
    return store


# ---- what a command does -------------------------------------------------------------------------------------


def growth(command, attribute):
    return getattr(store_after(command), attribute) - getattr(store_after(), attribute)


def has_key(command):
    return hasattr(command, "key")


def writes_keys(command):
    return growth(command, "revision") > 0


def changes_data(command):
    return writes_keys(command) or growth(command, "state_bytes") != 0


def adds_data(command):
    """A deletion adds a tombstone, but a full store must allow it."""
    return growth(command, "state_bytes") > 0 and type(command) not in (t.DeleteRange, t.LeaseRevoke)


# ---- what must hold for it -----------------------------------------------------------------------------------

CHECKS = []


def check(place, applies=lambda command: True):
    """Registers a check of the commands to which it ``applies``. ``place`` is the code to change if it fails."""
    return lambda function: CHECKS.append((place, applies, function))


@check("store/codec.py: _FLAT")
def survives_encoding(command):
    return decode_command(encode_command(command)) == command


@check("store/machine/machine.py: _run", applies=lambda command: type(command) in map(type, LATER))
def is_refused_until_a_new_protocol_level_enables_it(command):
    """Older members answer BAD_COMMAND, so the command needs a new rule, or a server that relays it."""
    return store_after(RULES_OF_LEVEL_9).execute(command) == t.BAD_COMMAND


@check("store/machine/validation.py: check", applies=has_key)
def is_refused_with_an_empty_key(command):
    return store_after().execute(command._replace(key=b""), SERVER) == t.EMPTY_KEY


@check("store/machine/permission_checks.py: refusal", applies=has_key)
def needs_exactly_the_right_for_its_key(command):
    def is_allowed(right):
        store = store_after(
            *(a.AddUser("root", None), a.AddRole("root"), a.GrantRole("root", "root")),
            *(a.AddUser("ann", None), a.AddRole("staff"), a.GrantRole("ann", "staff")),
            *(a.GrantPermission("staff", a.Permission(right, KEY)), a.SwitchAccessControl(True)),
        )
        return store.refusal(Caller("ann", store.access.revision), command) is None

    needed = a.Right.WRITE if writes_keys(command) else a.Right.READ
    return set(filter(is_allowed, a.Right)) == {needed, a.Right.READ_WRITE}


@check("store/machine/validation.py: needs_quota", applies=adds_data)
def is_refused_by_a_full_store(command):
    return store_after(RULES._replace(quota_bytes=1, reserve_bytes=0)).execute(command, SERVER) == t.NO_SPACE


@check(
    "store/machine/reserve.py: bytes_from_reserve",
    lambda command: adds_data(command) and writes_keys(command),
)
def uses_up_the_reserve_of_a_full_store(command):
    store = store_after(RULES._replace(quota_bytes=1))
    first, *_, last = (store.execute(command, SERVER) for _ in range(200))
    return first != t.NO_SPACE and last == t.NO_SPACE


@check("store/machine/machine.py: _takes_space", applies=adds_data)
def makes_a_full_store_halve_its_history(command):
    rules = RULES._replace(quota_bytes=store_after().state_bytes, kept_revisions=t.HALVE_ON_WRITE)
    return store_after(rules, command).state_bytes < rules.quota_bytes


@check("store/machine/machine.py: REFUSED_IF_CORRUPT", applies=changes_data)
def is_refused_by_a_corrupt_store(command):
    return store_after(t.SetAlarm(1, t.Alarm.CORRUPT, True)).execute(command, SERVER) == t.CORRUPT


@check("server/monitoring/audit_log.py: ACTIONS", lambda command: has_key(command) or writes_keys(command))
def is_audited(command):
    return described(command) is not None


@check("server/admin/log_summaries.py: BatchSummarizer._request", applies=has_key)
def shows_its_key_in_the_log(command):
    async def summarize():
        batch = Batch(join_frames([commands_frame(1, 1, 1, [encode_command(command)])]))
        return await BatchSummarizer(hosting_of(load_store({}))).summarize(1, batch, with_routine=True)

    return [summary.key for summary in asyncio.run(summarize())] == [KEY]


@check("testing/checks/kv_reference.py: _command", applies=lambda command: type(command) is not t.SetAlarm)
def has_the_same_result_in_the_reference_model(command):
    """The model has no alarms."""
    model = KvReference()
    for earlier in SETUP:
        model.execute(earlier)
    return model.execute(command) == store_after().execute(command, SERVER)


def failures(command):
    """Yields a line for each place that does not know the command."""
    for place, applies, function in CHECKS:
        try:
            if applies(command) and not function(command):
                yield f"{place} (expected: it {function.__name__.replace('_', ' ')})"
        except Exception as error:
            yield f"{place} ({function.__name__} raised {error!r})"


# ---- the tests -----------------------------------------------------------------------------------------------


def test_each_command_has_an_example():
    missing = set(get_args(t.Command)) - set(get_args(a.AccessCommand)) - set(map(type, RELEASED + LATER))
    assert not missing, "add an example to LATER in this file"


def test_each_request_has_a_command():
    commands = len(get_args(t.Command)) + 1  # SwitchAccessControl has two requests
    assert len(KvCommand.DESCRIPTOR.fields) == commands, (
        "compare kv.proto with Command in store/machine/types.py"
    )


@pytest.mark.parametrize("command", RELEASED + LATER, ids=lambda command: type(command).__name__)
def test_every_place_knows_the_command(command):
    result = store_after().execute(command, SERVER)
    assert not isinstance(result, t.KvError), "execute the command in store/machine/machine.py: _run"
    if places := list(failures(command)):
        pytest.fail("\n".join([f"change these places for {type(command).__name__}:", *places]), pytrace=False)


def test_a_forgotten_place_is_named(monkeypatch):
    monkeypatch.setattr("paxos_rsm.store.machine.machine.REFUSED_IF_CORRUPT", ())
    assert list(failures(PUT)) == [
        "store/machine/machine.py: REFUSED_IF_CORRUPT (expected: it is refused by a corrupt store)"
    ]
