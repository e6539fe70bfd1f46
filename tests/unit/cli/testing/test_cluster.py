"""``cluster`` in this process, with fake servers (tests/unit/testing/local/fake_server.py)."""

import json
import os
import queue
import re
import signal
import sys
import time
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from paxos_rsm.cli.failures import Failure
from paxos_rsm.cli.testing import cluster as module
from paxos_rsm.cli.testing.cluster import EndedBySignal, raising_on_signals
from paxos_rsm.cli.testing.cluster_data import check_options
from paxos_rsm.server.bootstrap.machine_code import MachineCode
from paxos_rsm.slot_log.datadir.directory import lock_directory
from paxos_rsm.slot_log.wal.files import RealFiles
from paxos_rsm.testing import PortHolder
from paxos_rsm.testing.local import cluster as local_cluster
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.unit.cli.helpers import FAKE_SERVER, refused, run


@pytest.fixture
def run_cluster(monkeypatch, tmp_path):
    """Returns a function that runs the command. During each of its pauses, it calls the next step with the servers."""
    created = []

    def make(*arguments, **options):
        created.append(LocalCluster(*arguments, **options))
        return created[-1]

    monkeypatch.setattr(local_cluster, "CAN_FORK", False)
    monkeypatch.setattr(local_cluster, "server_command", lambda: [sys.executable, str(FAKE_SERVER)])
    monkeypatch.setattr(module, "LocalCluster", make)

    def run_cluster(*options, steps=(), **env):
        steps = iter(steps)
        pause = SimpleNamespace(monotonic=time.monotonic, sleep=lambda _: next(steps)(created[-1]))
        monkeypatch.setattr(module, "time", pause)
        with PortHolder() as holder:
            port = str(holder.take_row(6)[0])
            return run("cluster", "--data-dir", str(tmp_path), "--base-port", port, *options, env=env)

    return run_cluster


def kill(name):
    """Returns a step that kills the named server."""

    def step(servers):
        os.kill(servers[name].pid, signal.SIGKILL)
        servers[name].wait()

    return step


def test_runs_until_ctrl_c_and_says_how_to_restart_a_server_that_dies(run_cluster, tmp_path):
    (tmp_path / "n1").mkdir()
    MachineCode(SimpleNamespace(path=tmp_path / "n1"), RealFiles(), ()).write(stopped=True)
    steps = [kill("n2"), lambda _: signal.raise_signal(signal.SIGINT)]
    result = run_cluster("--machine", "m:C", "--election-timeout", "400", steps=steps)
    assert result.exit_code == 0, result.stderr

    # Standard output lists the servers.
    base = int(re.search(r"leader: n1 at 127\.0\.0\.1:(\d+)\n", result.stdout)[1])
    assert f"endpoints: 127.0.0.1:{base},127.0.0.1:{base + 2},127.0.0.1:{base + 4}\n" in result.stdout
    assert f"web page: http://127.0.0.1:{base}/\n" in result.stdout
    assert str(tmp_path / "n3") in result.stdout

    # Standard error says how to restart the killed server.
    pid = re.search(r"n2 +│[^│]+│[^│]+│ +(\d+) ", result.stdout)[1]
    assert re.fullmatch(
        rf"n2 \(pid {pid}\) was killed by SIGKILL\n +log: .*n2\.log\n"
        rf".*: paxos-rsm status --endpoints 127.0.0.1:{base},127.0.0.1:{base + 2},127.0.0.1:{base + 4}\n"
        r" +restart it with: "
        r"paxos-rsm server --name n2 --data-dir .* --machine m:C --election-timeout 400\n",
        result.stderr,
    )

    # Ctrl-C stopped the others cleanly.
    assert "stopped; " in result.stdout
    for name in ("n1", "n3"):
        assert (tmp_path / f"{name}.log").read_text().endswith("ended in order\n")
    assert not (tmp_path / "n1" / "machine").exists(), "then changed code may start"


def test_warnings_about_the_code_of_the_user_are_shown(run_cluster):
    """The fake server writes GREETING to its log."""
    warning = 'level=warning logger=server.bootstrap.machine_loading msg="Shop.add uses os.environ"'
    result = run_cluster(
        "--machine", "m:C", steps=[lambda _: signal.raise_signal(signal.SIGINT)], GREETING=warning
    )
    assert result.stderr == f"greeting {warning}\n"


def test_the_command_exits_1_when_its_last_server_dies(run_cluster, tmp_path):
    result = run_cluster("--size", "1", steps=[kill("n1")])
    assert result.exit_code == 1
    assert result.stderr.endswith(f"Error: all servers have ended; see their logs in {tmp_path}/n*.log\n")


def test_a_server_that_cannot_start_is_reported_in_one_line(run_cluster):
    result = run_cluster("--size", "1", FAKE_EXIT="4")
    assert (result.exit_code, result.stderr) == (
        1,
        "Error: n1 ended with exit code 4: cannot start: told so\n",
    )


def test_a_base_port_that_is_too_high_is_refused():
    assert "3 servers need the ports up to 65538" in refused("cluster", "--base-port", "65533")


def test_a_used_directory_is_refused_with_other_options(tmp_path):
    created = {"size": 3, "base_port": 2379, "machine": None}
    check_options(tmp_path / "new", created)
    check_options(tmp_path / "new", {**created, "size": 5})  # no server was started yet
    (tmp_path / "new" / "n1").mkdir()
    check_options(tmp_path / "new", {**created, "size": 5})
    with pytest.raises(Failure, match=r"created with --size 5\. .* --fresh"):
        check_options(tmp_path / "new", created)

    # A damaged file of options is reported, not overwritten.
    (tmp_path / "new" / "cluster.json").write_text("[1")
    with pytest.raises(Failure, match=r"is invalid\. Remove"):
        check_options(tmp_path / "new", created)
    assert json.dumps(created) not in (tmp_path / "new" / "cluster.json").read_text()


def test_a_signal_raises_in_the_block_and_the_old_handler_is_restored():
    before = signal.getsignal(signal.SIGTERM)

    def ended():
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(60)

    with pytest.raises(EndedBySignal), raising_on_signals():
        ended()
    assert signal.getsignal(signal.SIGTERM) is before


def test_a_repeated_sigterm_does_not_abort_the_shutdown(monkeypatch):
    monkeypatch.setattr("paxos_rsm.util.os.process.REPEAT_S", 600)
    before = signal.getsignal(signal.SIGTERM)
    try:
        with raising_on_signals():
            with pytest.raises(EndedBySignal):
                signal.raise_signal(signal.SIGTERM)
            signal.raise_signal(signal.SIGTERM)
    finally:
        signal.signal(signal.SIGTERM, before)


def test_each_set_of_options_gets_a_separate_default_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    used = []

    def make(*_, directory, **__):
        (directory / "n1").mkdir(exist_ok=True)
        used.append(str(directory))
        raise Failure("not started")

    monkeypatch.setattr(module, "LocalCluster", make)
    store, machine = (), ("--machine", "m:C")
    for options in (store, machine, ("--size", "5"), store, machine):
        outcome = run("cluster", *options)
        assert outcome.stderr == "Error: not started\n"
    first, second, third = "paxos-rsm-cluster", "paxos-rsm-cluster-2", "paxos-rsm-cluster-3"
    assert used == [first, second, third, first, second]
    assert outcome.stdout == f"not used: {first} has a cluster that was created without --machine\n"


def test_objects_can_be_added_to_a_cluster_but_not_dropped(tmp_path):
    created = {"size": 3, "base_port": 2379, "machine": None}
    (tmp_path / "n1").mkdir()
    (tmp_path / "cluster.json").write_text(json.dumps(created | {"object": "shop=m:Shop"}))
    check_options(tmp_path, created, "shop=m:Shop,carts/=m:Cart")
    with pytest.raises(Failure, match=r"created with --object shop=m:Shop\."):
        check_options(tmp_path, created, "carts/=m:Cart")
    with pytest.raises(Failure, match="extended"):
        check_options(tmp_path, created)


def make_files(*names):
    for path in map(Path, names):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()


def all_files():
    return {str(path) for path in Path().rglob("*") if path.is_file()}


@pytest.fixture
def used(tmp_path, monkeypatch):
    """The working directory has a stopped cluster of two servers. The command fails before it starts new ones."""

    def make(*_, **__):
        raise Failure("not started")

    monkeypatch.setattr(module, "LocalCluster", make)
    monkeypatch.chdir(tmp_path)
    run("cluster", "--data-dir", ".", "--size", "2")
    make_files("n1/LOCK", "n1/log/1", "n1.log", "n2/LOCK", "n2.log")


def test_fresh_deletes_only_the_recorded_servers_and_accepts_other_options(used):
    others = {"notes/todo", "n3/LOCK", "n3.log", "n1.toml", "certs/ca.key"}
    make_files(*others)
    assert "not started" in run("cluster", "--data-dir", ".", "--fresh", "--size", "1").stderr
    assert all_files() == {"cluster.json", *others}


@pytest.mark.parametrize(
    "flag", ["--machine=json:Typo", "--object=shop=json:Typo", "--election-timeout=Typo", "--log-level=Typo"]
)
def test_fresh_deletes_nothing_if_an_option_is_wrong(used, flag):
    before = all_files(), Path("cluster.json").read_text()
    assert "typo" in run("cluster", "--data-dir", ".", "--fresh", flag).stderr.lower()
    assert (all_files(), Path("cluster.json").read_text()) == before


def test_fresh_deletes_nothing_while_a_server_runs(used):
    before = all_files()
    with closing(lock_directory(RealFiles(), "n2")):
        assert "in use" in run("cluster", "--data-dir", ".", "--fresh").stderr
    assert all_files() == before


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda: Path("cluster.json").unlink(), id="no record"),
        pytest.param(lambda: Path("cluster.json").write_text('{"size": 2}'), id="another program's file"),
        pytest.param(lambda: Path("n2/LOCK").rename("n2/thesis"), id="the user's folder"),
        pytest.param(lambda: Path("n2").symlink_to(Path("n2").rename("moved")), id="a link"),
        pytest.param(lambda: make_files("n3/LOCK"), id="an unrecorded server"),
    ],
)
def test_fresh_deletes_nothing_if_it_cannot_tell_who_owns_the_files(used, change):
    change()
    before = all_files()
    assert "cluster.json" in refused("cluster", "--data-dir", ".", "--fresh", code=1)
    assert all_files() == before


def test_fresh_chooses_the_usual_directory_and_has_no_variable(used):
    store, machine = "paxos-rsm-cluster/n1/LOCK", "paxos-rsm-cluster-2/n1/LOCK"
    run("cluster")
    make_files(store)
    run("cluster", "--machine", "examples.counter:Counter")
    make_files(machine)
    run("cluster", env={"PAXOS_RSM_CLUSTER_FRESH": "1", "PAXOS_RSM_FRESH": "1"})
    run("cluster", "--machine", "examples.counter:Counter", "--fresh")
    assert {store, machine} & all_files() == {store}


def test_a_slow_stop_says_how_to_end_it(monkeypatch):
    said = queue.SimpleQueue()
    monkeypatch.setattr(module, "SLOW_STOP_S", 0)
    monkeypatch.setattr(module.click, "echo", said.put)

    def terminate(timeout_s):
        assert said.get() == "stopping the servers"
        assert "second Ctrl-C" in said.get()
        return {}

    module._end(SimpleNamespace(terminate=terminate, directory=""))
