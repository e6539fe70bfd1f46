"""Applies the notices that count only in logs without effects: a version, and the beginning of the strict rules."""

from paxos_rsm.objects.machine.forms import FIRST_VERSION
from paxos_rsm.objects.machine.stored_object import StoredObject

STRICT = 1 << 30
"""Stands for a version in the notice that begins the strict rules (``old_calls.py``)."""


def apply_notice(stored: StoredObject, version: int) -> None:
    """Applies a timeout of the timer VERSION that has no form."""
    if version == STRICT:
        _begin_strict(stored)
    elif stored.form.content is None:  # only the oldest logs have a version instead of a form
        _begin_version(stored, version)


def _begin_version(stored: StoredObject, version: int) -> None:
    old = stored.form
    stored.activate(max(old.version, version, FIRST_VERSION))
    stored._configure_journal()
    if not old.exists:
        stored._convert(stored.rules.conversions(old.rules, {}, stored.journal))


def _begin_strict(stored: StoredObject) -> None:
    if stored.form.exists and not stored.journal.is_strict:  # only an object that exists is in snapshots
        stored.has_strict_notice = True
        stored._configure_journal()
        stored.caches.clear(stored.object)
