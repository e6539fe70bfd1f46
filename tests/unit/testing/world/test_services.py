"""In a simulated world, the commands of a service get logged values instead of those of their machine."""

from paxos_rsm import AsyncClient
from paxos_rsm.services.messages.calls import response_of
from tests.support.lottery import EVERYTHING, Lottery
from tests.support.till import ADD, GET, Entry, call_of
from tests.unit.testing.world.worlds import play


async def members_agree(world):
    cluster = await world.cluster(3, machine=Lottery)
    expression = f"{EVERYTHING}, time.time(), secrets.token_hex(), uuid.uuid1(), random.Random().random()"
    async with cluster.client() as client:
        told = Entry.FromString(response_of(await client.submit(call_of(ADD, note=expression)))).note
    for endpoint in cluster.endpoints:
        async with AsyncClient([endpoint]) as client:
            answer = response_of(await client.query(call_of(GET, note="self.notes[-1]")))
            assert Entry.FromString(answer).note == told


def test_members_agree():
    play(members_agree)
