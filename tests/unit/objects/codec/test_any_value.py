"""A value of any supported type comes back equal, and of the same type, wherever an object keeps or sends it."""

import os
from copy import deepcopy

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from paxos_rsm.machines.base import Timeout
from paxos_rsm.objects import Events, Replicated, command, query
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.objects.machine.operations import DUMP, load_calls
from paxos_rsm.objects.methods import RETURNED
from tests.unit.objects.codec.drawn_types import TYPES, described
from tests.unit.objects.places import restored
from tests.unit.objects.rounds import call, execute, time_out, with_effects


def keeper_of(kind, arguments):
    """Returns a class that keeps values of a type, and appends the arguments that it gets to a list."""

    class Keeper(Replicated):
        values: list[kind]
        sent: Events[kind] = Events()

        @command
        def keep(self, value: kind) -> kind:
            arguments.append(value)
            self.values.append(deepcopy(value))
            self.sent.send(value)
            self.after(0, self.ring, value=value)
            return value

        @command
        def ring(self, value: kind) -> None:
            arguments.append(value)

        @query
        def read(self) -> kind:
            return self.values[0]

    return Keeper


@pytest.mark.slow
@settings(
    max_examples=int(os.environ.get("VALUE_EXAMPLES", "100")),
    derandomize="VALUE_EXAMPLES" not in os.environ,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
@given(TYPES, st.data())
def test_a_value_comes_back_as_it_was(drawn, data):
    value, arguments = data.draw(drawn.values), []
    expected, cls = described(value), keeper_of(drawn.annotation, arguments)
    assert not definition_of(cls).objections
    first, loaded = with_effects(cls), with_effects(cls)
    assert described(call(first, "keep", value)) == expected, "result"
    assert described(arguments.pop()) == expected, "argument"

    dump = first.query(DUMP)
    assert execute(loaded, list(load_calls(dump[1:].decode()))) == [RETURNED], dump
    assert restored(first).digest() == first.digest()
    events = definition_of(cls).events["sent"]
    for where, machine in {"effect": first, "snapshot": restored(first), "dump": loaded}.items():
        assert described(machine.object.values[0]) == expected, f"state after the {where}"
        assert described(call(machine, "read")) == expected, f"query after the {where}"
        _, [event] = events.result(machine.query(events.call([0], {})))
        assert described(event) == expected, f"event after the {where}"
        time_out(machine, [Timeout(1, 1)])
        assert described(arguments.pop()) == expected, f"timer after the {where}"
        assert not machine.quarantined
