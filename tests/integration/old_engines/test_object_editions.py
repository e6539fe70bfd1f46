"""A cluster of a release without editions is upgraded while its objects are in use."""

import os
import runpy
import subprocess
import sys

import pytest

from tests.integration.clients import DEADLINE_S
from tests.integration.conftest import ROOT
from tests.integration.upgrades.releases import run_from
from tests.integration.waiting import eventually, same_state

pytestmark = pytest.mark.upgrade

BANK = """
import functools
from paxos_rsm import Replicated, command

class Refused(Exception):
    def __init__(self, why):
        super().__init__(why)
        self.size = len(why)

def positive(method):
    @functools.wraps(method)
    def checked(self, amount):
        if amount <= 0:
            raise Refused("negative")
        return method(self, amount)
    return checked

class Account(Replicated):
    LIMIT = 10
    balance: int = 0

    @positive
    @command(raises=Refused)
    def pay(self, amount: int) -> int:
        if amount > self.LIMIT:
            raise Refused("too much")
        self.balance += amount
        return self.balance
"""
OLDER_CALLER = """
import sys, bank, paxos_rsm
try:
    paxos_rsm.Client(sys.argv[1], timeout_s=60).object(bank.Account, "account").pay(11)
except bank.Refused as error:
    print(paxos_rsm.__version__, error)
"""


@pytest.mark.parametrize("release", ["69337e1c", "c1e496bd"])
def test_new_semantics_and_a_changed_constant_take_effect_only_when_all_servers_have_them(
    new_cluster,
    older,
    tmp_path,
):
    (tmp_path / "bank.py").write_text(BANK)
    bank = runpy.run_path(str(tmp_path / "bank.py"))
    path = f"{ROOT}{os.pathsep}{tmp_path}"
    cluster = new_cluster(2, objects={"account": "bank:Account"}, environment={"PYTHONPATH": path})
    for server in cluster:
        run_from(server, f"{older}{os.pathsep}{tmp_path}")
    older_environment = dict(cluster["n1"].environment)
    cluster.start()
    account = cluster.client(timeout_s=DEADLINE_S).object(bank["Account"], "account")

    def is_refused(amount):
        try:
            account.pay(amount)
        except bank["Refused"]:
            return True
        return False

    def install(server, folder):
        server.terminate()
        server.environment["PYTHONPATH"] = f"{ROOT}{os.pathsep}{folder}"
        server.start()
        cluster.wait_until(lambda: cluster.leader(everyone=True), "leader that all follow")

    # The old release ignores the decorator `positive`. It takes effect after the last server is upgraded.
    eventually(lambda: "agree on a class" in cluster["n1"].log(), "the object")
    for server in cluster:
        assert (is_refused(-1), is_refused(11)) == (False, True)
        eventually(lambda: same_state(cluster), "equal states")
        install(server, tmp_path)
    eventually(lambda: is_refused(-1), "the decorator")

    # A client of the old release still gets the exception.
    program = [sys.executable, "-c", OLDER_CALLER, ",".join(cluster.endpoints)]
    assert subprocess.check_output(program, env=older_environment, text=True) == "a release too much\n"

    # A higher LIMIT also takes effect only after the last server has it.
    (tmp_path / "next").mkdir()
    (tmp_path / "next" / "bank.py").write_text(BANK.replace("LIMIT = 10", "LIMIT = 20"))
    for server in cluster:
        assert is_refused(11)
        eventually(lambda: same_state(cluster), "equal states")
        install(server, tmp_path / "next")
    eventually(lambda: not is_refused(11), "the new limit")
    eventually(lambda: same_state(cluster), "equal states")
