"""Fails a command that has changed the state past the journal, as through ``__dict__``. That change would be lost."""

from collections.abc import Callable, Iterable
from typing import Any

from paxos_rsm.objects.state.containers import MISSING
from paxos_rsm.objects.state.journal import Journal, Note
from paxos_rsm.objects.state.safe_messages import safe_to_log


def command_without_direct_writes(run: Callable[..., bytes]) -> Callable[..., bytes]:
    """Wraps ``Method.run`` of a command. Raises TypeError unless the journal has noted each changed attribute."""

    def run_command(replicated: Any, data: bytes) -> bytes:
        state = vars(replicated)
        journal: Journal = state["_journal"]
        notes = journal.notes
        if notes is None:  # an old log
            return run(replicated, data)
        before = state.copy()
        first_change = len(journal.changes)
        first_note = len(notes)
        try:
            answer = run(replicated, data)
        finally:
            changed = []  # every command pays for this, and a call or a comprehension would cost more
            for name in journal.definition.shapes:
                if state.get(name, MISSING) is not before.get(name, MISSING):
                    changed.append(name)  # noqa: PERF401
            if changed:  # the oldest change is undone last, so this also undoes direct writes
                journal.changes.insert(first_change, (state.update, (before,)))
        if changed:
            _refuse_unnoted(replicated, changed, notes[first_note:])
        return answer

    return run_command


def _refuse_unnoted(replicated: Any, changed: Iterable[str], notes: Iterable[Note]) -> None:
    state = vars(replicated)
    noted = {}
    for note in notes:
        if note.target is state:
            noted[note.key] = note.value
    for name in changed:
        if name not in noted or noted[name] is not state.get(name, MISSING):
            problem = f"{type(replicated).__name__}.{name}: a write through __dict__ is not stored"
            raise safe_to_log(TypeError(f"{problem}. Assign the attribute, or use setattr"))
