"""Clients of the bank deposit single cents while its leader is killed repeatedly."""

import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from threading import Event
from uuid import uuid4

from paxos_rsm.checker import Verdict, check
from paxos_rsm.checker.history import Recorder
from paxos_rsm.checker.models import Counter
from paxos_rsm.grpcio import ServiceChannel
from tests.integration.services.bank import BankStub, balance, deposit, pb
from tests.integration.waiting import TIMEOUT_S, eventually, same_state, status_now

ACCOUNT = "eve"


class LeaderKills:
    """All clients use one account. So a lost or repeated deposit leaves a gap or a duplicate among their results."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.servers = list(cluster)
        """The order in which clients try the servers. The first is the next to be killed."""
        self.history = Recorder(time.monotonic)
        bank = BankStub(ServiceChannel(cluster.client(timeout_s=TIMEOUT_S)))
        self.clients = {
            ("grpcio", "add"): lambda: self.retried(lambda server, key: deposit(server, 1, key, ACCOUNT)),
            ("grpcio", "get"): lambda: self.retried(lambda server, _: balance(server, ACCOUNT)),
            ("ServiceChannel", "add"): lambda: bank.Deposit(pb.DepositRequest(name=ACCOUNT, cents=1)).cents,
            ("ServiceChannel", "get"): lambda: bank.GetAccount(pb.GetAccountRequest(name=ACCOUNT)).cents,
        }
        """Functions that return the balance, by client and operation."""

    def retried(self, attempt):
        """Repeats ``attempt(server, key)`` at one server after another, while it returns UNAVAILABLE."""
        servers, key = cycle(self.servers), str(uuid4())
        (cents,) = eventually(lambda: {attempt(next(servers), key)} - {"UNAVAILABLE"}, "result")
        return int(cents)

    def _work(self, client, has_called, is_killed):
        while True:
            operation = self.history.call(*client)
            try:
                self.history.ok(operation, self.clients[client]())
            finally:
                has_called.set()
            if is_killed.is_set():
                return

    def _kill(self, *, loses_replies):
        """With ``loses_replies``, the followers get the last proposals only after the leader's death."""
        leader = self.cluster[self.cluster.wait_for_leader(TIMEOUT_S)]
        followers = [each for each in self.cluster if each is not leader]
        self.servers, is_killed = [leader, *followers], Event()
        have_called = {client: Event() for client in self.clients}
        with ThreadPoolExecutor(len(self.clients)) as pool:
            work = [pool.submit(self._work, *each, is_killed) for each in have_called.items()]
            try:
                assert all(each.wait(TIMEOUT_S) for each in have_called.values())
                if loses_replies:
                    for follower in followers:
                        follower.stop()
                    eventually(lambda: status_now(leader).role != "leader", "resignation")
                leader.kill()
            finally:
                is_killed.set()
                for follower in followers:
                    follower.cont()
        for each in work:
            each.result()

    def run(self, kills):
        """Checks the results, and returns the number of deposits by client."""
        for number in range(kills):
            self._kill(loses_replies=number % 2 == 0)
            self.cluster.start(timeout_s=TIMEOUT_S)
        deposits = [each for each in self.history.operations if each.op == "add"]
        total = self.clients["ServiceChannel", "get"]()
        assert sorted(each.output for each in deposits) == list(range(1, total + 1))
        assert check(self.history.operations, Counter()).verdict is Verdict.LINEARIZABLE
        eventually(lambda: same_state(self.cluster), "equal states")
        return {name: sum(each.process == name for each in deposits) for name, _ in self.clients}
