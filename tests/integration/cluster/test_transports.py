"""Locks, watches, objects, logins and peer TLS work alike on both transports, and a cluster may mix them."""

import asyncio
import os
import signal
import sys
from functools import partial

import grpc
import pytest

from paxos_rsm import (
    AsyncClient,
    Client,
    InvalidArgument,
    LeaseNotFound,
    PermissionDenied,
    RequestTooLarge,
    Unauthenticated,
)
from tests.integration.bad_calls import Risky, descendants, is_running
from tests.integration.clients import DEADLINE_S, check_written, writer
from tests.integration.load import Load
from tests.integration.raw import Calls
from tests.integration.transports import on_both_transports, transport_of
from tests.integration.waiting import eventually, same_state


@on_both_transports
async def test_a_lock_and_a_watch_survive_the_death_of_the_leader(new_cluster):
    cluster = new_cluster()
    cluster.start()
    leader = cluster[cluster.wait_for_leader()]

    async def count():
        async with AsyncClient(leader.endpoint, timeout_s=DEADLINE_S) as kv:
            await kv.get("count")
            await kv.refresh_endpoints()  # it stays at the leader, and learns of the others
            await started.wait()
            for _ in range(4):
                async with kv.lock("door", ttl_s=60):
                    before = int((await kv.get("count")).value or 0)
                    if before == 5:
                        leader.kill()
                    await kv.put("count", str(before + 1))

    started = asyncio.Barrier(3)
    async with AsyncClient(cluster.endpoints, timeout_s=DEADLINE_S) as kv, kv.watch("count") as watch:
        await asyncio.gather(count(), count(), count())
        assert [int((await watch.next()).value) for _ in range(12)] == list(range(1, 13))


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@on_both_transports
def test_an_object_survives_the_death_of_its_executor_and_of_the_leader(new_cluster):
    """The leader forks a new supervisor while the threads of grpcio run."""
    cluster = new_cluster(objects={"risky": Risky})
    cluster.start()
    risky = cluster.client(timeout_s=DEADLINE_S).object(Risky, "risky")
    assert risky.add("a") == 1
    leader = cluster[cluster.wait_for_leader()]
    for pid in reversed(processes := descendants(leader.pid)):
        os.kill(pid, signal.SIGKILL)
    eventually(lambda: not any(map(is_running, processes)), "end of the processes")
    assert risky.add("a") == 2
    leader.kill()
    assert risky.add("a") == 3
    eventually(lambda: same_state(cluster), "equal states")


@on_both_transports
def test_users_log_in_and_refusals_have_types(new_cluster):
    cluster = new_cluster(1, objects={"risky": Risky}, options={"bcrypt-cost": 4})
    cluster.start()
    with Calls(cluster.endpoints[0]) as calls:
        for name in ("root", "ann"):
            calls.ask(f"Auth/UserAdd name: '{name}' password: 'pw'")
        calls.ask("Auth/UserGrantRole user: 'root' role: 'root'")
        calls.ask("Auth/AuthEnable")
    client = partial(cluster.client, timeout_s=DEADLINE_S)
    root, ann, wrong = (
        client(user="root", password="pw"),
        client(user="ann", password="pw"),
        client(user="ann", password="?"),
    )
    with root.lease(60) as lease:
        root.put("k", "v", lease=lease)
        assert root.leases() == [lease.id]
    for call, kind, code in (
        (lambda: root.put("k", "v", lease=7), LeaseNotFound, 5),
        (lambda: root.put("k", bytes(2_000_000)), RequestTooLarge, None),
        (lambda: root.get(bytes(2_000_000)), RequestTooLarge, None),
        (lambda: ann.put("k", "v"), PermissionDenied, 7),
        (lambda: ann.get("k"), PermissionDenied, 7),
        (lambda: ann.watch("k").next(), PermissionDenied, 7),
        (lambda: ann.member_remove(1), PermissionDenied, 7),
        (lambda: ann.object(Risky, "risky").add("k"), PermissionDenied, 7),
        (lambda: client().put("k", "v"), Unauthenticated, 3),
        (lambda: wrong.get("k"), Unauthenticated, 3),
        (wrong.members, Unauthenticated, 3),
    ):
        with pytest.raises(kind) as raised:
            call()
        assert raised.value.code == code


def test_a_mixed_cluster_with_mutual_tls_works_under_every_leader(new_cluster):
    """Each transport connects to itself and to the other one. The last server joins later."""
    cluster = new_cluster(tls=True)
    cluster["n1"].flags += ["--peer-transport", "grpcio"]
    cluster.start()
    kv, joining = cluster.client(timeout_s=DEADLINE_S), cluster.add()
    joining.flags += ["--peer-transport", "grpcio"]
    kv.member_add(joining.peer_url)
    joining.start()
    eventually(lambda: not any(each.learner for each in kv.members()), "fourth voter")
    assert list(map(transport_of, cluster)) == ["grpcio", "builtin", "builtin", "grpcio"]
    with Load(writer("mixed", cluster.endpoints)) as load:
        for server in cluster:
            eventually(lambda at=server: all(each.connected for each in at.status().members), "connections")
            kv.move_leader(server.name)
            load.wait_for(5)
    asyncio.run(check_written(joining.endpoint, {"mixed": load.of("mixed")}))
    eventually(lambda: same_state(cluster), "equal states")

    def secure_client(ca):
        credentials, options = grpc.ssl_channel_credentials(ca), [("grpc.enable_http_proxy", 0)]
        factory = partial(grpc.aio.secure_channel, credentials=credentials, options=options)
        return Client(joining.endpoint.address, timeout_s=DEADLINE_S, channel_factory=factory)

    with secure_client((cluster.certificates / "ca.crt").read_bytes()) as secure:
        assert [each.error for each in secure.status()] == [""] * 4
    with (
        secure_client(None) as distrustful,
        pytest.raises(InvalidArgument, match="CERTIFICATE_VERIFY_FAILED"),
    ):
        distrustful.get("k")
