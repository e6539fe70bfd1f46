"""Only the log calls the gRPC methods of an instance that a server runs."""

from functools import singledispatchmethod

import pytest

from paxos_rsm.grpcio import ServiceMachine
from paxos_rsm.server.bootstrap.code_hashes import code_of
from tests.stage import simulated, staged
from tests.support.till import ADD, Entry, Till, call_of, outcome, stubs

pytestmark = simulated


def ported_service():
    class Plain(stubs.TillServicer):
        def Add(self, request, context, factor=1):
            self.cents += request.cents * factor
            return self.Get(request=request, context=context)

    class Ported(ServiceMachine, Plain):
        cents: int = 0

        def Get(self, request, context):
            return Entry(cents=self.cents)

    return Ported


class Dispatched(Till):
    @singledispatchmethod
    def Add(self, request, context):
        self.cents += request.cents
        return Entry(cents=self.cents)


@pytest.mark.parametrize("cls", [Till, ported_service(), Dispatched])
async def test_a_direct_call_fails_once_a_server_has_the_instance(cls):
    machine = cls()
    methods = machine.Add, machine.Get  # as a grpcio server keeps them
    async with staged(machine) as stage:
        for method in methods:
            with pytest.raises(RuntimeError, match="ServiceChannel"):
                method(Entry(cents=5), None)
        assert outcome(await stage.server.submit(call_of(ADD, cents=1))) == 1
        assert cls().Add(Entry(cents=2), None).cents == 2
    with pytest.raises(RuntimeError, match="ServiceChannel"):
        machine.Add(Entry(cents=5), None)


@pytest.mark.parametrize("by_source", [False, True])
async def test_the_guard_keeps_the_hash_of_the_class_and_is_added_once(by_source):
    cls = ported_service()
    function, hashes = cls.Add, code_of(cls, by_source=by_source)
    cls(), cls()
    assert cls.Add.__wrapped__ is function
    assert code_of(cls, by_source=by_source) == hashes
