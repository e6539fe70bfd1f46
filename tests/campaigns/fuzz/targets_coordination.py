"""Values that the client reads from keys, which any other client may overwrite."""

import json
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from types import SimpleNamespace
from typing import Any, Literal

from paxos_rsm.client.coordination.json_values import JsonCodec, TextCodec
from paxos_rsm.client.coordination.partitions import PartitionMember
from paxos_rsm.store.locking.admission import MEMBER
from paxos_rsm.store.locking.queue_entries import entry_key
from tests.campaigns.fuzz import values
from tests.campaigns.fuzz.target import Answered, Target, drawn, require, run

# ---- views ---------------------------------------------------------------------------------------------------


@dataclass
class _Record:
    name: str = ""
    limits: tuple[int, float] = (0, 0.0)
    mode: Literal["on", "off"] = "on"
    since: date | None = None
    price: Decimal | None = None
    more: Any = None


_CODEC, _TEXT_CODEC = JsonCodec(_Record), TextCodec(str)


def _record(rng):
    return _Record(
        values.text(rng),
        (values.number(rng), rng.random()),
        rng.choice(("on", "off")),
        rng.choice((None, date(2020, 2, 29))),
        rng.choice((None, Decimal("1.50"))),
        {values.text(rng): [values.number(rng), None]},
    )


# ---- partitions ----------------------------------------------------------------------------------------------

_NAMES = [str(number) for number in range(6)]
_OFFER = json.dumps(_NAMES).encode() + MEMBER


class Member(PartitionMember):
    """The member with lease 1 or 2, of two. It finds the given values in the plan and in the offer of the other."""

    def __init__(self, lease, plan, offer=_OFFER, own_offer=_OFFER):
        self.owned, self.written = [], None
        self._values = {lease: own_offer, 3 - lease: offer}
        self._found_plan = plan
        runner = SimpleNamespace(client=SimpleNamespace(api=self), name=b"jobs")
        super().__init__(runner, dict.fromkeys(_NAMES), SimpleNamespace(id=lease), {})
        self._lease = lease

    def _found(self):
        found = [SimpleNamespace(key=self._plan_key, value=self._found_plan, lease=0)]
        for lease, value in self._values.items():
            key = entry_key(self._members, lease)
            found.append(SimpleNamespace(key=key, value=value, lease=lease, create_revision=lease))
        return found

    async def txn(self, *_, **__):
        self.written = self._plan
        return SimpleNamespace(succeeded=True, revision=9)

    def _start(self, name):
        self.owned.append(name)

    def follow(self):
        run(self._apply_plan(self._found()))
        return self


def _make_plan(rng):
    names, cut = rng.sample(_NAMES, len(_NAMES)), len(_NAMES) // 2
    return None, json.dumps({"1": names[:cut], "2": names[cut:]}).encode()


def _take_plan(data):
    """The oldest member repairs any plan, and no member starts a partition that it was not given."""
    oldest = Member(1, data).follow()
    require(sorted(oldest._plan["1"] + oldest._plan["2"]) == _NAMES, "a partition has no owner, or two")
    require(set(Member(2, data).follow().owned) <= set(_NAMES), "an unknown partition is started")
    if oldest.written is not None:
        raise Answered("rewritten")


def _make_offer(rng):
    return None, json.dumps([*rng.sample(_NAMES, 3), values.text(rng)]).encode()


def _take_offer(data):
    plan = Member(1, b"{}", data + MEMBER).follow().written
    require(set(_NAMES) <= {*plan["1"], *plan["2"]}, "a partition has no owner")
    if not plan["2"]:
        raise Answered("offers nothing")


TARGETS = (
    # ArithmeticError comes from the constructors of Decimal and float.
    Target(
        "view-text",
        drawn(values.text, _TEXT_CODEC.encode),
        _TEXT_CODEC.decode,
        (ValueError,),
        is_proto=False,
        repeats_input=True,
    ),
    Target(
        "view-value",
        drawn(_record, _CODEC.encode),
        _CODEC.decode,
        (ValueError, ArithmeticError),
        is_proto=False,
        repeats_input=True,
    ),
    Target("partition-plan", _make_plan, _take_plan, is_proto=False),
    Target("partition-offer", _make_offer, _take_offer, is_proto=False),
)
