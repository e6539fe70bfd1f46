"""A cluster grows from one member under faults. Then its founder, whose flags list only itself, loses its disk."""

from dataclasses import replace

from paxos_rsm import AsyncClient
from paxos_rsm.errors import ConfigError, RefusedByCluster
from paxos_rsm.slot_log.datadir.new_cluster import NEW_CLUSTER_NAME
from paxos_rsm.testing.engine.disk import DATA_DIRECTORY
from tests.campaigns.programs.disasters import NoOracle, Operator, patiently
from tests.campaigns.programs.store import CLIENT_TIMEOUT_S, draw_tuning, until
from tests.integration.waiting import until_voter

KEY = "receipt"


async def grow(cluster):
    async with cluster.client(timeout_s=CLIENT_TIMEOUT_S) as kv:
        for _ in range(2):
            added = await cluster.add(kv)
            await until_voter(kv, added.name)


async def start_on_empty_disk(world, cluster, config, *, is_permitted=False):
    """Restarts the founder with these settings and without data. Returns its error, or None if it serves."""
    founder = cluster["n1"]
    world.random.choice((founder.kill, founder.lose_power))()
    founder.machine.disk.wipe()
    files = founder.machine.disk.files
    if is_permitted:
        files.mkdir(DATA_DIRECTORY)
        files.create(f"{DATA_DIRECTORY}/{NEW_CLUSTER_NAME}", 0).close()
    await world.sleep(world.random.choice((0, 0.5, 20)) * world.random.random())
    founder.on_error = None
    founder._arguments = config, *founder._arguments[1:]
    founder._outcome = world.loop.create_future()
    founder.start()
    await until(world, lambda: founder.is_done or "identity" in names_on(founder))
    if founder.is_done:
        return founder._outcome.exception()
    async with AsyncClient(cluster.endpoints[:1], timeout_s=CLIENT_TIMEOUT_S) as kv:
        assert not await kv.get(KEY)
    return None


def names_on(server):
    try:
        return server.machine.disk.files.names(DATA_DIRECTORY)
    except FileNotFoundError:
        return []


async def founders(world, work_s):
    """A founder without data starts no second cluster, unless the operator asks for one."""
    cluster = await world.cluster(1, tuning=draw_tuning(world))
    founder = cluster["n1"]
    config = founder._arguments[0]
    await patiently(cluster, lambda kv: kv.put(KEY, "paid"))
    await grow(cluster)
    await world.sleep(work_s)
    await world.heal()
    await cluster.wait_for_leader()

    # 1. In some seeds, a rescue gives the cluster another ID, and it grows again.
    if world.random.random() < 0.5:
        operator = Operator(world, cluster)
        operator.stop_all()
        operator.rescue(founder)
        await patiently(cluster, lambda kv: kv.get(KEY))
        await grow(cluster)
        world.note("world", "reached a wiped founder of a rescued cluster")
    await world.sleep(1)

    # 2. The founder's own flags start nothing while the others run.
    cluster._rules._oracle = NoOracle()  # it knows only one cluster
    error = await start_on_empty_disk(world, cluster, config)
    assert isinstance(error, RefusedByCluster), "a wiped founder has founded a second cluster"

    # 3. Another token asks for another cluster, although the old members still dial.
    other = replace(config, initial_cluster_token="second")
    error = await start_on_empty_disk(world, cluster, other)
    assert error is None, f"a member of another cluster has stopped a founder: {error}"

    # 4. Installed settings found a cluster only with the permission, which works once.
    installed = replace(config, initial_cluster_token="third", initial_cluster_state="existing")
    error = await start_on_empty_disk(world, cluster, installed, is_permitted=True)
    assert error is None, f"a founder with the permission does not start: {error}"
    assert NEW_CLUSTER_NAME not in names_on(founder), "the permission has outlasted the first start"
    error = await start_on_empty_disk(world, cluster, installed)
    assert isinstance(error, ConfigError), "installed settings have founded a cluster on an empty disk"

    async with AsyncClient(cluster.endpoints[-2:], timeout_s=CLIENT_TIMEOUT_S) as kv:
        assert (await kv.get(KEY)).value == b"paid"
