"""Fails a command that has changed the state past the journal, as through ``__dict__``. That change would be lost."""

from collections.abc import Callable, Iterable
from typing import Any

from paxos_rsm.objects.state.containers import MISSING
from paxos_rsm.objects.state.journal import Journal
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
            changed = _differing(journal.definition.shapes, before, state)
            if changed:  # the oldest change is undone last, so this also undoes direct writes
                journal.changes.insert(first_change, (state.update, (before,)))
        if changed:
            noted = {note.key: note.value for note in notes[first_note:] if note.target is state}
            if lost := _differing(changed, before | noted, state):
                problem = f"{type(replicated).__name__}.{lost[0]}: a write through __dict__ is not stored"
                raise safe_to_log(TypeError(f"{problem}. Assign the attribute, or use setattr"))
        return answer

    return run_command


def _differing(names: Iterable[str], expected: dict[str, Any], state: dict[str, Any]) -> list[str]:
    return [name for name in names if state.get(name, MISSING) is not expected.get(name, MISSING)]
