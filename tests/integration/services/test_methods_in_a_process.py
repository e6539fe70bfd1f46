"""A standalone member lets its methods outside the log fork, and frees their garbage."""

import signal

import grpc
import pytest

from paxos_rsm.testing import LocalCluster
from tests.integration.cli.dev_session import dev_session
from tests.integration.services.bank import CHANNEL_OPTIONS
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.project.sources import ROOT
from tests.support.desk import DeskStub, Slip

MACHINE = "tests.integration.services.ordinary_desk:OrdinaryDesk"


@pytest.fixture(scope="module")
def stub():
    with (
        LocalCluster(1, machine=MACHINE, environment={"PYTHONPATH": str(ROOT)}) as cluster,
        grpc.insecure_channel(str(cluster["n1"].endpoint), CHANNEL_OPTIONS) as channel,
    ):
        yield DeskStub(channel)


def test_a_forked_worker_ends_at_sigterm_and_the_member_goes_on(stub):
    for _ in range(2):
        assert stub.One(Slip(number=int(TIMEOUT_S)), wait_for_ready=True).number == signal.SIGTERM


def test_the_cycles_of_a_call_are_freed_before_the_next(stub):
    def leaves_nothing():  # a call that begins at once postpones the collection
        stub.Other(Slip(), wait_for_ready=True)
        return stub.Other(Slip()).number == 0

    eventually(leaves_nothing, "collection")


FORKING_MODULE = """
import os, signal
from tests.support.desk import Desk

if os.fork() == 0:
    print("the child has the default:", signal.getsignal(signal.SIGINT) is signal.default_int_handler, flush=True)
    os._exit(0)
os.wait()
"""


def test_a_child_of_dev_handles_ctrl_c(tmp_path):
    (tmp_path / "forking.py").write_text(FORKING_MODULE)
    with dev_session(tmp_path, "forking:Desk", PYTHONPATH=str(ROOT)) as dev:
        assert "the child has the default: True" in dev.until("serving")
