"""Clients of three releases call one object before, during and after the upgrade of its servers from 0.3.0."""

import os
import subprocess
import sys

import pytest

from paxos_rsm import Client
from tests.compatibility.record import unpack_package
from tests.integration.clients import DEADLINE_S
from tests.integration.conftest import ROOT
from tests.integration.upgrades.releases import run_from
from tests.integration.waiting import eventually, make_leader, same_state

pytestmark = pytest.mark.upgrade

HALL = """
from collections import defaultdict, deque
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from pydantic import BaseModel
from paxos_rsm.objects import Events, Leased, Replicated, command, query

@dataclass(frozen=True)
class Seat:
    row: int

class Card(BaseModel, frozen=True):
    price: Decimal
    at: datetime

class Taken(Exception):
    pass

class Hall(Replicated):
    sold: dict[Seat, Card | Seat | None]
    recent: dict[int, deque[Seat | Card]] = defaultdict(lambda: deque([Seat(0)], 2))
    rung: Events[Card] = Events()

    @command(raises=Taken)
    def sell(self, seat: Seat, *, card: Card | Seat | None = None) -> Card | Seat | None:
        if seat in self.sold:
            raise Taken(seat)
        self.sold[seat] = card
        self.recent[seat.row % 3].append(seat)
        return self.sold[seat]

    @command
    def hold(self, card: Card) -> Leased[Decimal]:
        return self.lease(600, self.ring, card, value=card.price)

    @command
    def ring(self, card: Card) -> None:
        self.rung.send(card)

    @query
    def card(self, seat: Seat) -> Card | Seat | None:
        return self.sold[seat]
"""
CALLER = """
import asyncio, sys
from paxos_rsm import AsyncClient, Op
from hall import *

async def main(endpoint, row):
    card = Card(price="1.50", at="2030-01-02T03:04:05+02:00")
    async with AsyncClient(endpoint, timeout_s=120) as client:
        hall = client.object(Hall, "hall")
        assert await hall.sell(Seat(row), card=card) == card
        assert await client.txn([], [Op.call(hall, Hall.sell, Seat(-row))])
        try:
            sys.exit(f"sold twice: {await hall.sell(Seat(-row))}")
        except Taken as error:
            assert error.args == (Seat(-row),)
        assert await hall.wait_for(Hall.card, Seat(1)) == (await hall.read(Hall.card, Seat(row))).value == card
        async with hall.watch(Hall.rung) as rung:
            async with hall.lease(Hall.hold, card) as lease:
                assert lease.value == card.price
            assert (await rung.next()).at.isoformat() == card.at.isoformat()

asyncio.run(main(sys.argv[1], int(sys.argv[2])))
"""


@pytest.mark.parametrize("release", ["70f679be"])
def test_old_and_new_clients_call_old_and_new_servers(new_cluster, older, tmp_path_factory):
    code, oldest = map(tmp_path_factory.mktemp, ("code", "oldest"))
    (code / "hall.py").write_text(HALL)
    unpack_package("25c5df24", oldest)
    cluster, rows = new_cluster(objects={"hall": "hall:Hall"}), iter(range(1, 100))

    def call(server, *packages):
        """Lets a server lead, and runs the caller with each package. All servers must then have the same bytes."""
        cluster.wait_for_leader(everyone=True)
        with Client(cluster.endpoints, timeout_s=DEADLINE_S) as client:
            make_leader(client, server)
        for package in packages:
            environment = os.environ | {"PYTHONPATH": f"{package}{os.pathsep}{code}", "PYTHONSAFEPATH": "1"}
            subprocess.run(
                [sys.executable, "-c", CALLER, server.endpoint, str(next(rows))], env=environment, check=True
            )
        eventually(lambda: same_state(cluster), "equal states")

    def upgrade(server):
        server.terminate()
        run_from(server, f"{ROOT}{os.pathsep}{code}")
        cluster.start()

    first, second, third = cluster
    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{code}")
    cluster.start()
    eventually(lambda: "agree on a class" in first.log(), "the object")
    call(first, ROOT)
    upgrade(second)
    call(second, ROOT, older, oldest)
    call(first, ROOT)
    upgrade(first)
    upgrade(third)
    # Search all logs, because a server that catches up from a snapshot does not log this line.
    eventually(lambda: "class=Hall number=2" in "".join(cluster.logs().values()), "new encoding")
    call(third, ROOT, older, oldest)
    assert "quarantined" not in "".join(cluster.logs().values())
