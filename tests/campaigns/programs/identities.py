"""Users with and without rights, and clients and servers with wrong certificates, while access control changes."""

import asyncio
from contextlib import suppress
from random import Random

from paxos_rsm import AsyncClient, Compare, Op, Tls
from paxos_rsm.client.transport.calls import Calls, ask_one
from paxos_rsm.client.transport.endpoints import parse_endpoints
from paxos_rsm.config import Tuning
from paxos_rsm.errors import DeadlineExceeded, InvalidArgument, Unavailable, UnknownOutcome
from paxos_rsm.net.builtin.codes import RpcError
from paxos_rsm.net.failures import NO_USER
from paxos_rsm.store.key_ranges import prefix_end
from paxos_rsm.testing.local.cluster import STATUS
from paxos_rsm.testing.world.servers import PEER_PORT
from paxos_rsm.v1 import access_pb2, admin_pb2, auth_pb2, paxos_pb2
from tests.campaigns.programs.store import CLIENT_TIMEOUT_S, SESSION_TIMEOUT_S

DENIED = "etcdserver: permission denied"
REPEATED = ("already exists", "not found")
"""Ends of errors for a change that was made, but whose answer was lost."""
CHANGE_S = 2.0
"""Average seconds between changes of access control."""
CALL_S = 0.05
OUTSIDER_TIMEOUT_S = 2.0
WRONG_S = 3.0
"""Seconds after which nothing of a server's previous process is on its way any more."""
TUNING = Tuning(auth_token_ttl=2, bcrypt_cost=4, log_segment_bytes=1 << 20)

CALLS = (
    lambda kv, key: kv.put(key, "value"),
    lambda kv, key: kv.get(key),
    lambda kv, key: kv.range(prefix=key),
    lambda kv, key: kv.delete(key),
    lambda kv, key: kv.txn([Compare.exists(key)], [], []),
    lambda kv, key: kv.txn([], [Op.put(key, "value")]),
    lambda kv, key: kv.txn([Compare.exists(f"{key}/none")], [], [Op.delete(key)]),
)


class Right:
    """Whether a user may use the keys below a prefix. None: it is being changed."""

    def __init__(self, prefix, is_given):
        self.prefix = prefix
        self.is_given = is_given
        self.changes = 0

    def change(self, is_given):
        """Must be called with None before a change begins, and with the result after it has ended."""
        self.is_given = is_given
        self.changes += 1

    async def check(self, number, kv):
        """Makes a call, which must succeed or be refused according to the right."""
        expected, changes = self.is_given, self.changes
        refusal = await refusal_of(CALLS[number], kv, f"{self.prefix}key")
        assert refusal in ("", DENIED)
        is_allowed = not refusal
        if changes == self.changes and expected is not None:
            assert is_allowed is expected, f"call {number} with {self.prefix}: {is_allowed}"


class Administrator:
    """Changes access control as root."""

    def __init__(self, endpoints):
        self._calls = Calls(endpoints)
        self._roles = 0

    async def ask(self, method, **fields):
        """Makes a change. A retry may find that an earlier attempt succeeded."""
        request = getattr(access_pb2, f"Auth{method.removeprefix('Auth')}Request")(**fields)
        answer = auth_pb2.AuthEnableResponse  # all answers have only a header
        refusal = await refusal_of(
            self._calls.ask, f"/paxos_rsm.v1.Auth/{method}", request, answer, CLIENT_TIMEOUT_S
        )
        assert not refusal or refusal.endswith(REPEATED), refusal

    async def enable(self):
        """Creates the user root and enables access control."""
        await self.add_user("root")
        await self.ask("RoleAdd", name="root")
        await self.ask("UserGrantRole", user="root", role="root")
        await self.ask("AuthEnable")

    async def add_user(self, name, password=""):
        options = access_pb2.UserAddOptions(no_password=not password)
        await self.ask("UserAdd", name=name, password=password, options=options)

    async def grant(self, user, right):
        """Gives a right to a user. Returns the new role that has it.

        Each role is new: a request that was repeated may arrive late, and must not give the right again.
        """
        right.change(None)
        self._roles += 1
        role, key = f"role-{self._roles}", right.prefix.encode()
        permission = access_pb2.Permission(permType="READWRITE", key=key, range_end=prefix_end(key))
        await self.ask("RoleAdd", name=role)
        await self.ask("RoleGrantPermission", name=role, perm=permission)
        await self.ask("UserGrantRole", user=user, role=role)
        right.change(True)
        return role

    async def revoke(self, role, right):
        """Takes the right away."""
        right.change(None)
        await self.ask("RoleDelete", role=role)
        right.change(False)


async def identities(world, work_s):
    """No call succeeds without its right, and those with the right go on."""
    cluster = await world.cluster(3, tuning=TUNING, tls=True)
    root, is_over = Administrator(cluster.endpoints), asyncio.Event()
    app, own, others = Right("app/", False), Right("own/", False), Right("others/", False)
    await root.add_user("ann")
    await root.add_user("bob", "his password")
    await root.grant("bob", own)
    await root.enable()

    def client(tls, **options):
        return AsyncClient(
            cluster.endpoints,
            tls=tls,
            **{"timeout_s": CLIENT_TIMEOUT_S, "session_timeout_s": SESSION_TIMEOUT_S, **options},
        )

    def ann():
        return client(world.certificate("ann"))

    def bob():
        return client(world.certificate("stranger"), user="bob", password="his password")

    async def use(make, *rights):
        async with make() as kv:
            random = Random()
            while not is_over.is_set():
                await random.choice(rights).check(random.randrange(len(CALLS)), kv)
                await asyncio.sleep(CALL_S)

    async def intrude():
        strangers = [
            Tls("ca.crt"),
            world.certificate("root", authority="another", file="forged.crt"),
            world.certificate("root", days=-1, file="expired.crt"),
            world.certificate("stranger"),
        ]
        while not is_over.is_set():
            await refuse_as_peer(cluster, world.certificate("ann"))
            for tls in strangers:
                async with client(tls, timeout_s=OUTSIDER_TIMEOUT_S) as kv:
                    for call in CALLS:
                        with suppress(Unavailable, DeadlineExceeded, UnknownOutcome):
                            assert await refusal_of(call, kv, "app/key"), tls

    users = [
        world.process(use, ann, app, others, name="ann"),
        world.process(use, bob, own, others, name="bob"),
        world.process(intrude),
    ]
    for user in users:
        user.on_error = world.fail
    forging = asyncio.create_task(forge_servers(world, cluster, work_s))
    while world.now < work_s:
        role = await root.grant("ann", app)
        await world.sleep(world.random.uniform(0, 2 * CHANGE_S))
        await root.revoke(role, app)
        await world.sleep(world.random.uniform(0, 2 * CHANGE_S))
    await forging
    await world.heal()
    is_over.set()
    await asyncio.gather(*users)
    async with ann() as kv, bob() as other:
        for is_given in (False, True):
            for number in range(len(CALLS)):
                await app.check(number, kv)
                await own.check(number, other)
            if not is_given:
                await root.grant("ann", app)


async def refusal_of(call, *arguments):
    """Returns the message with which a call is refused, or an empty text.

    Repeats calls of a user with a certificate at a server that does not know yet that access control is enabled.
    """
    while True:
        try:
            await call(*arguments)
        except InvalidArgument as error:
            if str(error) != NO_USER:
                return str(error)
            await asyncio.sleep(CALL_S)
        else:
            return ""


async def refuse_as_peer(cluster, tls):
    """Asks at the peer ports with a certificate that is not a member's."""
    for server in cluster:
        (endpoint,) = parse_endpoints(f"https://{server.machine.address}:{PEER_PORT}", tls)
        with suppress(RpcError):
            request, answer_type = paxos_pb2.DescribeRequest(), paxos_pb2.DescribeResponse
            await ask_one(endpoint, "/paxos_rsm.v1.Paxos/Describe", request, answer_type, OUTSIDER_TIMEOUT_S)
            raise AssertionError(f"{server.name} answers a client at its peer port")


async def forge_servers(world, cluster, work_s):
    """Starts a server with a wrong certificate, again and again. The others must not listen to it."""
    endpoints = dict(zip([server.name for server in cluster], cluster.endpoints, strict=True))
    while world.now < work_s:
        victim, other = world.random.sample(list(cluster), 2)
        right = {"hosts": [victim.machine.address]}
        wrong = world.random.choice(
            [{"authority": "another"}, {"hosts": [other.machine.address]}, {"days": -1}]
        )
        victim.kill()
        world.note(victim.name, f"has a wrong certificate: {wrong}")
        world.certificate(victim.name, **{**right, **wrong})
        victim.start()
        await world.sleep(WRONG_S)
        heard = [await is_heard(endpoints[other.name], victim.name)]
        await world.sleep(WRONG_S)
        heard.append(await is_heard(endpoints[other.name], victim.name))
        assert not all(heard), f"{other.name} listens to {victim.name} in spite of its certificate"
        world.note(victim.name, "has its own certificate")
        world.certificate(victim.name, **right)
        await world.sleep(WRONG_S)


async def is_heard(endpoint, name):
    """Whether a server hears a member. False if the server does not answer."""
    request, answer_type = admin_pb2.StatusRequest(), admin_pb2.StatusResponse
    try:
        answer = await ask_one(endpoint, STATUS, request, answer_type, OUTSIDER_TIMEOUT_S)
    except RpcError:
        return False
    return any(member.connected for member in answer.members if member.name == name)
