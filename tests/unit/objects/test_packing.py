"""A Packing compresses snapshots and omits computed attributes. A faulty Packing never corrupts the state."""

import zlib
from functools import cached_property

import pytest

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.sessions import SessionMachine
from paxos_rsm.objects import Packing, Replicated, command
from paxos_rsm.objects.definition import definition_of
from paxos_rsm.slot_log.codec.frames import decode_frame
from paxos_rsm.testing import SimulationFailed, simulate
from tests.unit.objects.market import Market, machine_of, market, offer, restored

SMALL = market(Packing(zlib.compress, zlib.decompress, computed={"ranking": Market.ranked}))


def test_a_packed_snapshot_is_small_and_not_affected_by_later_commands():
    machine = machine_of(SMALL, 300)
    small, automatic, digest = machine.snapshot(), machine_of(Market, 300).snapshot(), machine.digest()
    offer(machine, "item 0", 5)
    content = list(small)
    assert sum(map(len, content)) < sum(map(len, automatic)) / 4
    other = restored(SMALL, content)
    assert other.digest() == digest != machine.digest()
    offer(other, "item 0", 5)
    assert other.digest() == machine.digest()
    assert other.object.ranking == other.object.ranked()


@pytest.mark.slow
def test_a_snapshot_yields_after_each_packed_part():
    packed = []

    def pack(part):
        packed.append(part)
        return zlib.compress(part)

    machine = machine_of(market(Packing(pack, zlib.decompress)), 600)
    counts = [len(packed) for _ in SessionMachine(machine, decode_frame).snapshot()]
    assert set(counts) == set(range(1, len(packed) + 1))
    assert len(packed) > 6


def test_a_packing_can_be_added_and_is_removed_through_only_read():
    before = machine_of(Market, 9)
    machine = restored(SMALL, before.snapshot())
    assert machine.digest() == before.digest()

    # A class without the packing's functions cannot read a packed snapshot.
    with pytest.raises(
        MachineFailed, match=r"^Market.packing has no unpack, which the snapshot needs; declare it"
    ):
        restored(Market, machine.snapshot())
    without_function = market(Packing(zlib.compress, zlib.decompress))
    with pytest.raises(MachineFailed, match=r"^Market.packing has no function that computes ranking, which"):
        restored(without_function, machine.snapshot())

    # With `only_read`, a class reads packed snapshots and writes plain ones.
    last = market(
        Packing(zlib.compress, zlib.decompress, computed={"ranking": Market.ranked}, only_read=True)
    )
    assert restored(Market, restored(last, machine.snapshot()).snapshot()).digest() == before.digest()


class Numbers(Replicated):
    count: int = 0
    numbers: list[int]

    packing: Packing = Packing(
        zlib.compress, zlib.decompress, computed={"numbers": lambda numbers: range(numbers.count)}
    )


FIRST_RELEASE = bytes.fromhex(
    "0000008085aa6174747269627574657395b35f5265706c6963617465645f5f6c6561736573a75f74696d657273ac5f74696d"
    "6572735f6d616465a5636f756e74a76e756d62657273a8636865636b73756dcea16f188ca86c6566745f6f757481a76e756d"
    "62657273c4087baa83cab338d323a774696d655f6d7300a776657273696f6e0000000000000000000000001300bfbcbcf74f"
    "7f4449789c9bc8000001240092000000000000001500ef4909ac893f5015789c9b789651070004dd018c0000000000000001"
    "0100000000"
)
"""A snapshot of Numbers with 300 elements, from the first release with packings."""


def test_a_snapshot_of_the_first_release_is_restored():
    assert restored(Numbers, [FIRST_RELEASE]).object.numbers == list(range(300))


def forget(part):
    return part[:-1]


def fail(_value):
    raise LookupError("my secret")


def unsorted(market):
    return [(price, item) for item, price in market.prices.items()]


def names(market):
    return {price: item for item, price in market.prices.items()}


def meddle(market):
    market.prices.clear()
    return []


MISTAKES = [
    (Packing(forget, bytes), "bytes does not return what was packed"),
    (Packing(fail, bytes), f"fail raised LookupError at {__file__}:"),
    (Packing(zlib.compress), "Market.packing has no unpack"),
    (Packing(repr, bytes), "repr raised TypeError: sequence item 0: expected a bytes-like object, str found"),
    (Packing(computed={"ranking": fail}), f"fail raised LookupError at {__file__}:"),
    (
        Packing(computed={"ranking": unsorted}),
        "unsorted does not return the ranking that the commands have made",
    ),
    (Packing(computed={"names": names}), "names does not return the names that the commands have made"),
    (Packing(computed={"ranking": meddle}), "meddle raised TypeError: only a command can change the state"),
    (
        Packing(computed={"prices": Market.ranked}),
        "raised TypeError: Market.prices: expected a dict, got list",
    ),
    (
        Packing(
            computed={"ranking": Market.ranked, "prices": lambda market: {i: p for p, i in market.ranking}}
        ),
        "<lambda> does not return the prices that the commands have made",
    ),
]


def test_a_faulty_packing_is_logged_and_the_snapshot_falls_back_to_the_plain_format(caplog):
    for packing, expected in MISTAKES:
        caplog.clear()
        machine = machine_of(market(packing), 20)
        offer(machine, "item 1", 0)
        offer(machine, "item 0", 7)
        digest = machine.digest()
        assert restored(Market, machine.snapshot()).digest() == digest == machine.digest(), expected
        [message] = caplog.messages
        assert message.startswith("Market.packing")
        assert expected in message
        assert "secret" not in message


def test_a_restore_fails_if_changed_packing_functions_give_another_state():
    snapshot = list(machine_of(SMALL, 20).snapshot())
    for packing, expected in [
        (Packing(zlib.compress, zlib.decompress, computed={"ranking": unsorted}), "unsorted does not return"),
        (Packing(zlib.compress, forget, computed={"ranking": Market.ranked}), "forget does not return"),
    ]:
        with pytest.raises(MachineFailed, match=rf"^Market.packing: {expected}"):
            restored(market(packing), snapshot)


class Raffle(Replicated):
    names: dict[int, str]
    winner: str = ""
    first: str = ""

    @command
    def join(self, name: str) -> None:
        self.names[len(self.names)] = name
        self.winner, self.first = self.drawn(), self.earliest

    def drawn(self) -> str:
        return self.random.choice(list(self.names.values()))

    @cached_property
    def earliest(self) -> str:
        return self.names[max(self.names)]

    packing = Packing(computed={"winner": drawn, "first": lambda raffle: raffle.earliest})


@pytest.mark.slow
def test_attributes_computed_from_random_numbers_or_caches_are_restored_correctly():
    join = definition_of(Raffle).methods["join"]
    for slot in range(20):
        machine = machine_of(Raffle)
        for index, name in enumerate("abc"):
            machine.apply(join.call((name,), {}), Position(slot, index))
            assert restored(Raffle, machine.snapshot(), offers=0).digest() == machine.digest()


def test_a_wrong_declaration_is_refused():
    with pytest.raises(TypeError, match=r"^Market.packing: rank is not an attribute with a type"):
        market(Packing(computed={"rank": Market.ranked}))()
    with pytest.raises(TypeError, match=r"^Market declares more than one Packing: other, packing"):
        type("Market", (SMALL,), {"other": Packing()})()


@pytest.mark.slow
def test_simulations_find_a_mistake():
    simulate(SMALL, seeds=1, events=300, hash_seeds=())
    with pytest.raises(SimulationFailed, match=r"names does not return the names") as found:
        simulate(market(Packing(computed={"names": names})), seeds=1, events=300, hash_seeds=())
    assert found.value.check == "a restored machine is another"
    assert len(found.value.commands) <= 3
