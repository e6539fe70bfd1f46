"""Which code may start on a directory, and with which peers. Real servers run in simulated time."""

import asyncio
import importlib
import json
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import SimpleVersionedMachine
from paxos_rsm.machines.pausing import CodeHistory, logged_terms_of
from paxos_rsm.machines.upgrade import TermsName
from paxos_rsm.paxos.messages import Decide
from paxos_rsm.server.bootstrap.code_file import MAGIC
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.server.bootstrap.stored_log import StoredLog
from paxos_rsm.slot_log.codec.frames import commands_frame, expire_frame, register_frame
from paxos_rsm.slot_log.wal.small_files import payload_of, replace_file
from tests.stage import settle, simulated, staged, staged_cluster, until
from tests.support.rollouts import Members, running
from tests.support.tallies import Tally
from tests.support.till import Till

pytestmark = [simulated, pytest.mark.slow]


class Timed(Tally, SimpleVersionedMachine):
    def dump(self):
        return b"%d %d %d" % (self.total, self.cluster_version, self.time_ms)

    def load(self, state):
        self.total, self.cluster_version, self.time_ms = map(int, state.split())


def release(name, base=Timed, **attributes):
    """The name of a class is a part of its program, so here it stands for a changed file."""
    return type(name, (base,), {"__module__": __name__, **attributes})


OLD, NEW = release("Old"), release("New")
RAISED = release("New", code_version=2)
GATED = release("New", code_version=2, oldest_compatible_version=1)


@asynccontextmanager
async def raw_cluster(cls=OLD, size=3):
    """Yields members with a total of 5, of which the first leads."""
    async with staged_cluster(size, cls) as stages, AsyncExitStack() as stack:
        assert await stages[0].server.submit(b"5") == b"5"
        await asyncio.sleep(10)  # for the first snapshots, so that none covers the next command
        assert await stages[0].server.submit(b"0") == b"5"
        await settle()
        yield Members(stages, stack)


def record_of(stage):
    return json.loads(payload_of(stage.host.files.read("/data/machine"), MAGIC))


def set_record(stage, record):
    replace_file(stage.host.files, "/data", "machine", (MAGIC, json.dumps(record).encode()), temporary="new")


def without(record, *names):
    return {name: value for name, value in record.items() if name not in names}


def as_of_0_13(record):
    return without(record, "oldest_compatible_version", "inherited_gates", "loaded_slot", "loaded_version")


def as_of_0_12(record, **more):
    earlier = without(as_of_0_13(record), "program", "is_inherited")
    return earlier | {"oldest": 1, "before": None} | more


async def problems(stage):
    return [each.text for each in (await stage.call("Admin/Overview")).problems]


# ---- raw state machines --------------------------------------------------------------------------------------


async def test_a_member_with_another_program_is_refused_and_named_until_it_goes_back(caplog):
    async with raw_cluster() as members:
        other = await members.deploy(2, NEW)
        await until(lambda: "differ in the name of the class" in caplog.text)
        assert await members[0].server.submit(b"1") == b"6"
        await asyncio.sleep(5)
        assert other.machine.total == 5
        (text,) = await problems(members[0])
        assert "on n3 differs from that on n1 in the name of the class" in text
        assert "on n1 and n2 differs" in (await problems(other))[0]
        await members.deploy(2, OLD)
        await until(lambda: members[2].machine.total == 6)
        assert not (await members.overview()).problems


@pytest.mark.parametrize("base", [Tally, Timed])
async def test_a_gated_version_joins_the_earlier_one_and_can_go_back(base):
    async with raw_cluster(old := release("Old", base)) as members:
        newer = await members.deploy(2, release("New", base, code_version=2, oldest_compatible_version=1))
        assert await newer.server.submit(b"1") == b"6"
        assert await (await members.deploy(2, old)).server.submit(b"1") == b"7"


@pytest.mark.parametrize("base", [Tally, Timed])
@pytest.mark.parametrize(
    "versions", [{"code_version": 2}, {"code_version": 3, "oldest_compatible_version": 2}]
)
async def test_a_version_without_a_promise_is_refused_until_it_makes_one(base, versions):
    async with raw_cluster(release("Old", base)) as members:
        newer = await members.deploy(2, release("New", base, **versions))
        await until(lambda: members[0].replica.peers.turned_away)
        assert await members[0].server.submit(b"1") == b"6"
        await asyncio.sleep(5)
        assert newer.machine.total == 5
        (problem,) = (await members[0].call("Admin/Overview")).problems
        assert "oldest_compatible_version" in problem.remedy
        gated = await members.deploy(2, release("Gated", base, **versions | {"oldest_compatible_version": 1}))
        assert await gated.server.submit(b"1") == b"7"


async def test_older_code_does_not_start_after_newer_code_without_a_promise():
    async with raw_cluster(release("Old", Tally), size=1) as members:
        newer = await members.deploy(0, release("New", Tally, code_version=2))
        assert await newer.server.submit(b"1") == b"6"
        with pytest.raises(ConfigError, match="drop its data"):
            await members.deploy(0, release("Old", Tally))


async def test_a_version_that_its_peers_have_refused_can_go_back():
    async with raw_cluster() as members:
        await members.deploy(2, RAISED)
        await until(lambda: members[0].replica.peers.turned_away)
        assert await members[0].server.submit(b"1") == b"6"
        await members.deploy(2, RAISED)
        assert await (await members.deploy(2, OLD)).server.submit(b"1") == b"7"


async def test_a_refused_version_goes_back_only_to_the_one_that_has_saved_the_snapshot():
    async with raw_cluster(release("New", Tally, code_version=2)) as members:
        await members.deploy(2, release("Newer", Tally, code_version=3))
        with pytest.raises(ConfigError, match="drop its data"):
            await members.deploy(2, release("Old", Tally))


@pytest.mark.parametrize("oldest", [0, "1", None])
async def test_an_invalid_promise_is_refused(oldest):
    with pytest.raises(ConfigError, match="positive integer"):
        async with staged(release("New", oldest_compatible_version=oldest)()):
            pass


async def begin_gated_upgrade_in(earlier_record, members):
    """Restarts all members on the records of an earlier release, under which the last one has got version 2."""
    await members.deploy(2, RAISED)
    for member in members:
        await member.server.stop()
        set_record(member, earlier_record(record_of(member)))
    for index, cls in enumerate([OLD, OLD, RAISED]):
        await members.start(index, cls)
    assert await members[2].server.submit(b"1") == b"6"


@pytest.mark.parametrize("earlier_record", [as_of_0_12, as_of_0_13])
async def test_a_program_keeps_its_promise_from_an_earlier_release_on_every_member(earlier_record):
    async with raw_cluster() as members:
        await begin_gated_upgrade_in(earlier_record, members)
        assert await (await members.deploy(2, RAISED)).server.submit(b"1") == b"7"
        await members[2].server.stop()  # so only the record can tell the next member of the promise
        assert await (await members.deploy(1, RAISED)).server.submit(b"1") == b"8"


async def test_the_promise_from_an_earlier_release_does_not_cover_the_next_program():
    async with raw_cluster() as members:
        await begin_gated_upgrade_in(as_of_0_13, members)
        await members.deploy(2, release("Newer", code_version=3))
        await until(lambda: members[0].replica.peers.turned_away)


async def test_members_that_have_differed_since_0_12_stay_together():
    async with raw_cluster() as members:
        for member in members:
            await member.server.stop()
            set_record(member, as_of_0_12(record_of(member)))
        for index, cls in enumerate([OLD, OLD, NEW]):
            await members.start(index, cls)
        await members.deploy(2, NEW)
        assert await members[2].server.submit(b"1") == b"6"
        (problem,) = (await members.overview()).problems
        assert "differs in the name of the class" in problem.text
        await members.deploy(2, release("Newer"))
        await until(lambda: members[0].replica.peers.turned_away)


async def test_what_sessions_log_during_a_full_stop_does_not_hold_up_changed_code():
    async with raw_cluster() as members:
        leader = members[0]
        for follower in members[1:]:
            await follower.server.stop()
        leader.loop.replica.local.outgoing += [
            register_frame(1, 1000),
            commands_frame(7, 1, 0, ()),
            expire_frame(7, 0),
        ]
        leader.loop.ask_turn()
        await until(lambda: leader.node.max_slot > leader.node.decided_through)
        await leader.server.stop()
        for index in range(3):
            await members.start(index, NEW)
        assert await members[0].server.submit(b"1") == b"6"


async def test_a_follower_learns_the_last_decision_before_it_stops():
    async with raw_cluster() as members:
        node = members[2].node

        def step_late(sender, message):
            delay_s = 0.2 if node.max_slot > node.decided_through or type(message) is Decide else 0
            asyncio.get_running_loop().call_later(delay_s, step, sender, message)

        def step(sender, message):
            type(node).step(node, sender, message)
            members[2].loop.ask_turn()

        node.step = step_late
        await members[0].server.submit(b"1")
        await until(lambda: node.max_slot > node.decided_through)
        await members[2].server.stop()
        assert (await members.start(2, NEW)).machine.total == 6


async def test_an_undecided_command_admits_only_the_same_code_or_a_gated_version():
    async with raw_cluster() as members:
        leader = members[0]
        for follower in members[1:]:
            await follower.server.stop()
        leader.node.propose([commands_frame(7, 1, 0, [b"1"])])
        leader.loop.ask_turn()
        await settle()
        await leader.server.stop()
        for cls in (NEW, RAISED):
            with pytest.raises(ConfigError, match="unfinished"):
                await members.start(0, cls)
        await members.start(0, OLD)
        await members.deploy(0, GATED)


@pytest.mark.parametrize("cls", [NEW, RAISED, GATED])
async def test_after_a_crash_changed_code_starts_only_if_it_repeats_nothing(cls):
    async with raw_cluster(size=1) as members:
        await members.kill(0)
        with pytest.raises(ConfigError, match="killed"):
            await members.start(0, cls)
        await members.start(0, OLD)
        await members.deploy(0, OLD)
        await members.kill(0)
        assert (await members.start(0, cls)).machine.total == 5


async def test_a_damaged_record_counts_as_changed_code():
    async with raw_cluster(size=1) as members:
        await members.kill(0)
        files = members[0].host.files
        replace_file(files, "/data", "machine", (b"other magic", b"{}"), temporary="new")
        with pytest.raises(ConfigError, match="damaged"):
            await members.start(0, OLD)
        files.remove("/data/machine")
        assert (await members.start(0, OLD)).machine.total == 5


async def test_a_server_imports_the_source_that_it_has_hashed(tmp_path, monkeypatch):
    (tmp_path / "pinned_fees.py").write_text("FEE = 1")
    (tmp_path / "pinned_shop.py").write_text(
        "from tests.support.tallies import Tally\n"
        "class Shop(Tally):\n"
        "    def apply(self, command, at):\n"
        "        import pinned_fees\n"
        "        return b'%d' % pinned_fees.FEE\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    finders = list(sys.meta_path)
    async with staged(importlib.import_module("pinned_shop").Shop()) as stage:
        (tmp_path / "pinned_fees.py").write_text("FEE = 22")
        assert await stage.server.submit(b"") == b"1"
    assert sys.meta_path == finders
    del sys.modules["pinned_shop"], sys.modules["pinned_fees"]


# ---- services ------------------------------------------------------------------------------------------------


def service(**attributes):
    return release("Shop", Till, **{"FEE": 1} | attributes)


def checked(stage, cls):
    """Returns the terms of a new instance, and the MachineCode that has checked it."""
    machine, directory = cls(), stage.loop.directory
    code = MachineCode(directory, directory.files, [machine])
    code.check()
    return logged_terms_of(machine), code


async def test_a_changed_constant_is_refused_only_after_a_crash():
    async with running(service(), size=1) as members:
        await members.deploy(0, service(FEE=2))
        await members.kill(0)
        with pytest.raises(ConfigError, match="FEE changed since this server was killed"):
            await members.start(0, service(FEE=3))


@pytest.mark.parametrize(
    ("attributes", "history"),
    [
        ({}, CodeHistory.INHERITED),
        ({"code_version": 1, "local_modules": ["json"]}, CodeHistory.INHERITED),
        ({"FEE": 2}, CodeHistory.CHANGED),
        ({"FEE": 2, "code_version": 1}, CodeHistory.CHANGED),
        ({"code_version": 2}, CodeHistory.UNKNOWN),
    ],
)
@pytest.mark.parametrize("has_awaited_a_pause", [False, True])
async def test_a_record_of_0_12_says_whether_the_class_has_changed(attributes, history, has_awaited_a_pause):
    async with running(service(), size=1) as members:
        stage = members[0]
        await members.kill(0)
        record = as_of_0_12(record_of(stage))
        if has_awaited_a_pause:
            record = record | {"classes": {"next.Shop": {"FEE": "x"}}, "oldest": 2, "before": record}
        set_record(stage, record)
        assert checked(stage, service(**attributes))[0].history is history
        StoredLog(stage.loop.directory).admit(terms := logged_terms_of(service(**attributes)()))
        assert (terms.history, terms.admits_changed_code) == (CodeHistory.INHERITED, True)


async def test_a_class_stays_inherited_until_its_program_changes():
    async with running(service(), size=1) as members:
        await members[0].server.stop()
        set_record(members[0], as_of_0_12(record_of(members[0])))
        await members.start(0, service())
        stage = await members.deploy(0, service())
        assert logged_terms_of(stage.machine).history is CodeHistory.INHERITED
        await members.deploy(0, release("Other", Till))
        stage = await members.deploy(0, service())
        assert logged_terms_of(stage.machine).history is not CodeHistory.INHERITED


@pytest.mark.parametrize(
    ("name", "fits", "is_kept"),
    [
        (TermsName(version=1), False, True),
        (TermsName(), True, True),
        (TermsName(version=1), True, False),
        (TermsName(version=1, program=b"other"), False, False),
    ],
)
async def test_code_that_does_not_fit_terms_without_a_program_keeps_the_record(name, fits, is_kept):
    async with running(service(), size=1) as members:
        stage = members[0]
        await stage.server.stop()
        set_record(stage, record := as_of_0_12(record_of(stage)))
        terms, code = checked(stage, service(code_version=2))
        terms.name, terms.version, terms.are_too_old = name, name.version, not fits
        code.write(stopped=False)
        assert (record_of(stage) == record) is is_kept
