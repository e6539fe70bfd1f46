"""Which addresses of the other members a server keeps in its data directory."""

import asyncio
from types import SimpleNamespace

from paxos_rsm.paxos.membership import Member
from paxos_rsm.server.bootstrap import other_members
from paxos_rsm.slot_log.datadir.identity import Identity
from paxos_rsm.slot_log.wal.files import RealFiles
from tests.stage import simulated, until
from tests.unit.server.fakes import formed

pytestmark = simulated


async def test_the_addresses_of_the_others_are_kept_in_a_file(stage, tmp_path):
    """The file has the client URLs of the other members, without loopback addresses."""
    path = tmp_path / "others"
    directory = SimpleNamespace(path=str(tmp_path), identity=Identity(77, 101, "n1", 11), files=RealFiles())
    recording = asyncio.create_task(other_members.record_others(stage.replica, directory))
    me = Member(11, 101, "n1", "http://h1:1", ("http://h1:9",))
    for urls, recorded in (
        (("http://h2:9", "http://127.0.0.1:9"), "http://h2:9"),
        (("http://h2:8", "https://h2:7"), "http://h2:8\nhttps://h2:7"),
    ):
        stage.show_status(configuration=formed(me, Member(12, 102, "n2", "http://h2:2", urls)))
        await until(lambda recorded=recorded: path.exists() and path.read_text() == recorded)
    recording.cancel()
