"""Which of etcd's services a server offers, depending on its state machine."""

from paxos_rsm.calls.callers.identity import Claim, Identities
from paxos_rsm.net.builtin.codes import StatusCode
from tests.integration.raw import METHODS, path_of
from tests.stage import simulated, staged
from tests.unit.machines.helpers import Diary
from tests.unit.server.fakes import enable_auth

pytestmark = simulated

ANY_MACHINE = ("Auth/", "Cluster/", "Maintenance/")


def paths(*, of_store):
    """Returns the paths of the methods under our names and etcd's, for those of the store or for the others."""
    names = [name for name in METHODS if not name.startswith("Admin/")]
    names = [name for name in names if name.startswith(ANY_MACHINE) != of_store]
    return {path for name in names for path in (path_of(name), f"/paxos_rsm.v1.{name}")}


async def test_every_method_has_our_name_and_etcds(stage):
    expected = paths(of_store=True) | paths(of_store=False)
    assert stage.etcd.methods.keys() == expected
    assert set(stage.etcd.names) == {path.split("/")[1] for path in expected}


async def test_a_restarted_server_does_not_revive_the_tokens_of_its_log(stage):
    stage.machine.on_access_change = None  # as in a new process
    identities = Identities(stage.machine, 300)
    enable_auth(stage.machine)  # a login that is replayed from the log before the start
    identities.start()
    assert identities.is_unknown(Claim("root"))
    enable_auth(stage.machine)
    assert not identities.is_unknown(Claim("root"))


async def test_a_custom_state_machine_refuses_store_methods_and_serves_the_others():
    async with staged(Diary()) as stage:
        assert set(stage.etcd.names) == {path.split("/")[1] for path in paths(of_store=False)}
        for path in sorted(paths(of_store=True)):
            code, details = await stage.refused(path[1:])
            assert code == StatusCode.UNIMPLEMENTED, path
            assert "tests.unit.machines.helpers:Diary" in details, path
        listed = await stage.call("Cluster/MemberList")
        assert [(member.ID, member.name) for member in listed.members] == [(stage.config.member_id, "n1")]
        assert listed.header.revision == 0
        assert not (await stage.call("Auth/AuthStatus")).enabled
        off = (StatusCode.FAILED_PRECONDITION, "etcdserver: authentication is not enabled")
        assert await stage.refused("Auth/Authenticate") == off
        assert (await stage.refused("Auth/AuthEnable"))[0] == StatusCode.UNIMPLEMENTED
