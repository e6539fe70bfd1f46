"""The state from which a replica starts, depending on its directory. test_app.py shows that it runs."""

from contextlib import closing

import pytest

from paxos_rsm.config import ServerConfig
from paxos_rsm.core.api.identity import SERVER
from paxos_rsm.core.codec.kv import KvCodec
from paxos_rsm.core.datadir.snapshot_format import SnapshotMeta
from paxos_rsm.core.paxos.membership import Configuration, Member
from paxos_rsm.core.paxos.quorum import QuorumSizes
from paxos_rsm.core.paxos.ready import WriteCompacted, WriteDecided, WriteDecidedThrough
from paxos_rsm.core.paxos.types import Batch, ConfigChange, Noop, join_frames
from paxos_rsm.errors import LogDamaged
from paxos_rsm.etcd.housekeeping import HALVE_LEVEL, RULES_LEVEL
from paxos_rsm.lab.engine.memory import MemoryFiles
from paxos_rsm.machines.kv.machine import KeyValueMachine
from paxos_rsm.machines.kv.types import HALVE, HALVE_LATER, SetRules
from paxos_rsm.server.assembly import ServerHost, make_replica
from tests.unit.core.datadir import helpers
from tests.unit.core.replica.harness import Journal

CONFIG = ServerConfig(name="n1")


def opened(files, **changes):
    ids = {"cluster_id": CONFIG.cluster_id, "member_id": CONFIG.member_id}
    return closing(helpers.opened(files, "/data", repair=True, **ids, **changes))


def grow(directory):
    """Writes six decided slots, a snapshot of the fifth, and a log that starts after the second."""
    me = Member(directory.identity.incarnation, CONFIG.member_id, "n1", CONFIG.peer_url)
    configuration = Configuration(CONFIG.cluster_id, (me,), QuorumSizes.majority(1))
    log = directory.log
    log.append(
        [WriteDecided(1, ConfigChange(configuration)), *(WriteDecided(s, Noop()) for s in range(2, 7))]
    )
    log.append([WriteDecidedThrough(6)])
    log.sync()
    writer = directory.snapshots.begin(SnapshotMeta(CONFIG.cluster_id, 5, 1, configuration))
    writer.write(b"state")
    writer.finish()
    log.append([WriteCompacted(2)])
    log.sync()


async def made(files, machine=None):
    with opened(files) as directory:
        loop = await make_replica(CONFIG, directory, Journal() if machine is None else machine, ServerHost())
        loop.writer.close()
        return loop


async def test_an_empty_directory_makes_a_server_that_has_yet_to_form():
    loop = await made(MemoryFiles())
    assert loop.replica.node.role == "forming"
    assert loop.replica.node.decided_through == 0


async def test_peers_must_know_the_rules_of_the_store_once_the_log_has_set_any():
    machine = KeyValueMachine(KvCodec())
    loop = await made(MemoryFiles(), machine)
    assert loop.network.hello().level_min == 0
    machine.execute(SetRules(0, 0, 500), SERVER)
    assert loop.network.hello().level_min == RULES_LEVEL
    for kept_revisions, level in ((HALVE_LATER, RULES_LEVEL), (HALVE, HALVE_LEVEL)):
        machine.execute(SetRules(0, 0, 500, kept_revisions), SERVER)
        assert loop.network.hello().level_min == level


async def test_who_may_have_held_for_a_leader_follows_nobody_at_first():
    files = MemoryFiles()
    with opened(files, hold_us=300_000):
        pass
    node = (await made(files)).replica.node
    node.ready(1)
    assert node.acceptor.holds.forbid_promise_to(7)
    node.ready(300_001)
    assert not node.acceptor.holds.forbid_promise_to(7)


async def test_it_starts_from_the_newest_snapshot_that_holds():
    files = MemoryFiles()
    with opened(files) as directory:
        grow(directory)
    node = (await made(files)).replica.node
    assert (node.decided_through, node.compacted_through, node.log.waits_for_state) == (6, 2, False)
    assert [slot for slot, _ in node.ready().decided] == [6]
    assert node.configuration is not None


async def test_without_one_it_waits_for_that_of_another():
    files = MemoryFiles()
    with opened(files) as directory:
        grow(directory)
        path = directory.snapshots.infos()[0].path
    files.open(path).pwrite(b"\xff\xff", files.open(path).size() // 2)
    node = (await made(files)).replica.node
    assert node.log.waits_for_state
    assert node.ready().decided == []
    assert not node.may_lead


def damage(files, slot):
    """Flips a bit in the entry of a slot. The header of the record stays valid."""
    (path,) = [p for p in files.paths("/data/log") if p.endswith(".log")]
    file = files.open(path)
    data = file.pread(file.size(), 0)
    at = data.index(b"entry of %d" % slot)
    file.pwrite(bytes([data[at] ^ 1]), at)


def vote(files, members):
    """Writes six decided slots of a cluster with this number of members."""
    with opened(files) as directory:
        people = tuple(
            Member(directory.identity.incarnation + i, CONFIG.member_id + i, f"n{i + 1}", f"http://h:{i + 1}")
            for i in range(members)
        )
        genesis = ConfigChange(Configuration(CONFIG.cluster_id, people, QuorumSizes.majority(members)))
        entries = [Batch(join_frames([b"entry of %d" % slot])) for slot in range(2, 7)]
        directory.log.append([WriteDecided(1, genesis)])
        directory.log.append([WriteDecided(slot, entry) for slot, entry in enumerate(entries, 2)])
        directory.log.append([WriteDecidedThrough(6)])
        directory.log.sync()


async def test_an_entry_that_cannot_be_read_is_left_to_the_others(caplog):
    files = MemoryFiles()
    vote(files, 3)
    damage(files, 4)
    node = (await made(files)).replica.node
    assert node.log.unreadable == {4}
    assert [slot for slot, _ in node.ready().decided] == [1, 2, 3]
    assert any("fetched from the other members" in message for message in caplog.messages)


async def test_an_entry_that_nobody_else_has_is_told(caplog):
    files = MemoryFiles()
    vote(files, 1)
    damage(files, 4)
    with pytest.raises(LogDamaged, match="the first of them 4, and no other member has them"):
        await made(files)


async def test_an_entry_that_a_snapshot_makes_up_for_is_missed_by_nobody(caplog):
    files = MemoryFiles()
    vote(files, 1)
    with opened(files) as directory:
        genesis = directory.recovered.slots[1].entry
        writer = directory.snapshots.begin(SnapshotMeta(CONFIG.cluster_id, 5, 1, genesis.configuration))
        writer.write(b"the state after slot 5")
        writer.finish()
    damage(files, 4)
    node = (await made(files)).replica.node
    assert (node.log.unreadable, node.compacted_through) == (set(), 5)
    assert [slot for slot, _ in node.ready().decided] == [6]
    assert not any("cannot be read" in message for message in caplog.messages)


async def test_only_the_log_keeps_the_recovered_entries():
    files = MemoryFiles()
    with opened(files) as directory:
        grow(directory)
    with opened(files) as directory:
        loop = await make_replica(CONFIG, directory, Journal(), ServerHost(files))
        assert 6 in loop.replica.node.log.slots
        assert not directory.recovered.slots
        await loop.stop()
