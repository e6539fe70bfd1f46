"""``paxos-rsm dev`` with its real processes. tests/unit/cli/dev has the journal, the checks and the stubs."""

import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection

import pytest

from paxos_rsm import Client
from tests.integration.cli.dev_session import dev_session
from tests.integration.waiting import TIMEOUT_S, eventually
from tests.manual import ROOT

TOTAL = """
import logging, os, pdb, time
from paxos_rsm import SimpleMachine

class Total(SimpleMachine):
    total = 0
    def apply(self, command, at):
        self.total += int(command)
        print("printed", int(command))
        logging.getLogger(__name__).debug("logged %d", int(command))
        pass
        return b"%d" % self.total
    def query(self, request): return b"%d" % self.total
    def dump(self): return b"%d" % self.total
    def load(self, state): self.total = int(state)
"""


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "total.py").write_text(TOTAL)
    (tmp_path / "secrets.py").write_text("PASSWORD = ''\n")
    return tmp_path


def is_refused(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


def test_a_command_runs_once_through_a_pause_a_loop_and_a_crash(folder):
    with (
        dev_session(folder, "total:Total") as dev,
        ThreadPoolExecutor(1) as pool,
        Client(dev.endpoint, timeout_s=TIMEOUT_S) as client,
    ):
        dev.until("serving")
        assert client.submit(b"1") == b"1"
        dev.edit("total.py", "pass", "breakpoint(); self.total == 1 and pdb.set_trace()")
        assert "(Pdb)" not in dev.until("serving")

        call = pool.submit(client.submit, b"20")
        dev.until("(Pdb)")
        dev.type("p self.total * 1001")
        dev.until("21021")
        dev.edit(
            "total.py", "breakpoint();", "while self.total > 1: print('looping'); time.sleep(9)\n       "
        )
        dev.until("warning: b'20' is still running")
        assert 'total.py", line 11, in apply' in dev.until("while self.total > 1")
        dev.edit("total.py", "print('looping')", "raise OSError('broken')")
        crash = dev.until("waiting for your next save")
        assert (crash.count("Traceback"), crash.count("  File "), crash.count("OSError: broken")) == (1, 1, 1)
        dev.edit("total.py", "raise OSError('broken')", "break")
        assert call.result() == b"21"

        dev.type("")
        dev.until("self.total = 21")
        dev.type("sum")
        dev.until("nothing in the state contains sum")
        state = folder / ".paxos-rsm-dev/total.Total/state.txt"
        eventually(lambda: state.exists() and "self.total = 21" in state.read_text(), "the state in its file")
        assert [dev.output().count(each) for each in ("printed 1\n", "DEBUG total: logged 1\n")] == [1, 1]
    assert dev.process.returncode == 0


def test_calls_wait_for_a_reload_and_are_refused_while_the_code_is_broken(folder):
    with dev_session(folder, "total:Total") as dev:
        dev.until("serving")
        slow = "print('importing')\nwhile not os.path.exists('go'): time.sleep(0.01)\nclass"
        dev.edit("total.py", "class", slow)
        dev.until("importing")
        with socket.create_connection(("127.0.0.1", dev.port), TIMEOUT_S) as early:
            early.sendall(b"GET /livez HTTP/1.0\r\n\r\n")
            (folder / "go").touch()
            assert b" 200 " in early.recv(99)

        dev.edit("total.py", "pass", "def oops(")
        assert "paxos_rsm" not in dev.until("SyntaxError")
        dev.until("waiting for your next save")
        assert is_refused(dev.port)


def test_the_data_survives_a_hangup_and_a_kill_and_only_fresh_deletes_it(folder):
    elsewhere = {"PAXOS_RSM_DATA_DIR": str(folder / "real"), "PAXOS_RSM_DEV_FRESH": "1"}
    with dev_session(folder, "total:Total", prefix=["nohup"]) as dev:
        dev.until("serving")
        dev.process.send_signal(signal.SIGHUP)
        with Client(dev.endpoint, timeout_s=TIMEOUT_S) as client:
            client.submit(b"5")
        dev.process.kill()
        assert dev.process.wait() == -signal.SIGKILL
        eventually(lambda: is_refused(dev.port), "end of the worker")
    for flags, total in (([], b"5"), (["--fresh"], b"0")):
        with dev_session(folder, "total:Total", *flags, **elsewhere) as dev:
            dev.until("serving")
            with Client(dev.endpoint, timeout_s=TIMEOUT_S) as client:
                assert client.query(b"") == total
    assert not (folder / "real").exists()


def test_an_installed_copy_is_named(folder):
    (installed := folder / "env/site-packages").mkdir(parents=True)
    (folder / "total.py").rename(installed / "total.py")
    with dev_session(folder, "total:Total", PYTHONPATH=str(installed)) as dev:
        dev.until("site-packages/total.py runs, but is not watched")


def test_a_snapshot_of_earlier_code_is_never_loaded(folder):
    often = (
        "import __main__ as m, functools\nm.Tuning = functools.partial(m.Tuning, snapshot_log_bytes=65536)\n"
    )
    (folder / "total.py").write_text(often + TOTAL)
    with dev_session(folder, "total:Total") as dev, Client(dev.endpoint, timeout_s=TIMEOUT_S) as client:
        dev.until("serving")
        for _ in range(50):
            client.submit(b"1".ljust(4000))
        eventually(lambda: list(folder.glob(".paxos-rsm-dev/*/member/snapshots/*.snapshot")), "snapshot")
        dev.edit("total.py", "+= int(command)", "+= 2 * int(command)")
        dev.until("50 ran again, 50 answered differently")
        assert client.submit(b"1") == b"102"


def test_a_method_outside_the_log_is_printed_and_not_run_again(folder):
    for file in (ROOT / "tests/integration/services/programs").glob("wallet.*"):
        text = file.read_text().replace("time.sleep(1)", "print('charged', 100 // cents)")
        (folder / file.name).write_text(text)
    with (
        dev_session(folder, "wallet:Wallet") as dev,
        closing(HTTPConnection(dev.endpoint, timeout=TIMEOUT_S)) as connection,
    ):
        dev.until("serving")
        for cents in 5, 0:
            headers = {"content-type": "application/json", "idempotency-key": "k"}
            connection.request("POST", "/Wallet/TopUp", f'{{"cents": {cents}}}', headers)
            connection.getresponse().read()
        assert "Wallet/Credit" in dev.until("Wallet/TopUp {cents: 5} -> {cents: 5}")
        trace = dev.until("Wallet/TopUp {} -> UNKNOWN")
        assert "ZeroDivisionError" in trace
        assert "unreplicated.py" not in trace
        dev.edit("wallet.py", "import time", "import time, os")
        assert "charged" not in dev.until("1 ran again, 0 answered differently")
