"""Runs a command of an old log without the fields that some servers did not have yet."""

from typing import Any

from paxos_rsm.objects.machine.replay.field_filter import FieldFilter, NotYet
from paxos_rsm.objects.methods import plain_collection, refusal
from paxos_rsm.objects.old_encoding.old_call_encoding import OldMethod
from paxos_rsm.objects.state.containers import TrackedDict, TrackedSequence, TrackedSet
from paxos_rsm.objects.state.stack import is_on_dedicated_stack


class NarrowedMethod(OldMethod):
    """The copy of a method that removes new fields from its arguments, results and exceptions."""

    def __init__(self, method: OldMethod, narrowing: FieldFilter) -> None:
        vars(self).update(vars(method))
        self._narrowing = narrowing
        self._run = self._runner(self._prepared)
        self.run = self._run_narrowed

    def _filtered(self, value: Any) -> Any:
        return self._narrowing(value)

    def _of_state(self, value: Any) -> Any:
        """Returns a collection of the state with narrowed elements."""
        if isinstance(value, TrackedSet):
            return TrackedSet._from_iterable(map(self._narrowing, value))
        return plain_collection(value) if isinstance(value, TrackedDict | TrackedSequence) else value

    def _prepared(self, result: Any) -> Any:
        result = self._narrowing(result, self._of_state)
        return result if self._order is None else self._order(result)

    def _run_narrowed(self, replicated: Any, data: bytes) -> bytes:
        try:
            data = self._encoded(self._narrowing(self.values_in(data)), keeps_offsets=True)
        except NotYet as error:
            return refusal(f"{self.title}: {error}")
        except ValueError:
            pass  # `_run` explains it
        except RecursionError:
            if not is_on_dedicated_stack():
                raise
        return self._run(replicated, data)
