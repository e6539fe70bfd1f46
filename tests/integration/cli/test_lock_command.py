"""The command of ``paxos-rsm lock`` and ``watch`` with real processes, signals and terminals.

The wrapper is the ``paxos-rsm`` process. It runs the command through a guardian process, the command's parent.
An interrupted wrapper exits with 5, and one that has lost its lock with 1.
"""

import os
import pty
import shlex
import signal
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path

import pytest

from paxos_rsm import Client
from paxos_rsm.util.interpreter import RUN_FLAG
from tests.integration.command_line import ROOT, TIMEOUT_S, command, of
from tests.integration.waiting import eventually

WORKER = """sh -c 'trap "" HUP; echo $$ >>pids; exec sleep 600'"""
"""Ignores SIGHUP, or the end of a terminal's session would do the guardian's work."""
STUBBORN = """sh -c 'trap "" HUP TERM; echo $$ >>pids; exec sleep 600'"""
WORKERS = f"({WORKER} &); timeout 600 {WORKER} & {WORKER}; touch next-line"
"""An orphan, a process in another group, and a child for which the script waits."""


def state(pid):
    """Returns the letter with which Linux shows the state of a process; Z also if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0]
    except OSError:
        return "Z"


class Machine:
    """Starts wrappers in a folder. Their commands write process ids to the file ``pids``."""

    def __init__(self, cluster, folder):
        self.folder, self.name = folder, uuid.uuid4().hex
        self.kv = Client(cluster.endpoints, timeout_s=TIMEOUT_S)
        self.environment = of(cluster) | {"PYTHONPATH": str(ROOT)}
        self._started, self._terminals, self._shown = [], [], ""

    def start(self, *words, **more):
        """Starts a program in a new session. Returns its process."""
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | more
        process = subprocess.Popen(
            words, cwd=self.folder, env=self.environment, text=True, start_new_session=True, **pipes
        )
        self._started.append(process)
        return process

    def line(self, script, *options):
        """Returns the command line of ``paxos-rsm lock`` for a shell script."""
        return command("lock", *options, self.name, "sh", "-c", script)

    def lock(self, script, *options, terminal=False):
        """Runs a shell script under ``paxos-rsm lock``. Returns the wrapper's process."""
        return (self.on_terminal if terminal else self.start)(*self.line(script, *options))

    def on_terminal(self, *words):
        """Starts a program as the leader of a session with a new terminal."""
        ours, theirs = pty.openpty()
        os.set_blocking(ours, False)
        self._terminals += [theirs, ours]
        # The leader of a session takes the first terminal that it opens.
        return self.start("sh", "-c", f'exec "$@" <>{os.ttyname(theirs)} >&0 2>&0', "sh", *words)

    def type(self, text):
        os.write(self._terminals[-1], text.encode())

    def shows(self, text):
        """Waits for new output on the terminal."""

        def is_shown():
            with suppress(BlockingIOError):
                self._shown += os.read(self._terminals[-1], 65_536).decode()
            return text in self._shown

        eventually(is_shown, f"{text!r} on the terminal")
        self._shown = self._shown.partition(text)[2]

    def pids(self, count=0):
        """Returns the process ids that commands have written, once there are ``count``."""
        file = self.folder / "pids"
        file.touch()
        eventually(lambda: len(file.read_text().split()) >= count, f"{count} processes")
        return [int(word) for word in file.read_text().split()]

    def running(self):
        """Returns the recorded processes that still run."""
        return [pid for pid in self.pids() if state(pid) != "Z"]

    def running_for_next_holder(self):
        """Waits for the lock, and returns the processes that still run then."""
        with self.kv.lock(self.name):
            return self.running()

    def close(self):
        for pid in self.running():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for process in self._started:
            process.kill()
            process.communicate()
        for descriptor in self._terminals:
            os.close(descriptor)
        self.kv.close()


@pytest.fixture(scope="module")
def _server(new_shared_cluster):
    cluster = new_shared_cluster(1)
    cluster.start()
    return cluster


@pytest.fixture
def machine(_server, tmp_path):
    """A Machine with a server, whose processes are killed after the test."""
    # Processes inherit an ignored signal, for example if the tests run under nohup.
    ignored = [each for each in (signal.SIGHUP, signal.SIGINT) if signal.getsignal(each) == signal.SIG_IGN]
    for number in ignored:
        signal.signal(number, lambda _number, _frame: None)
    machine = Machine(_server, tmp_path)
    yield machine
    machine.close()
    for number in ignored:
        signal.signal(number, signal.SIG_IGN)


@pytest.fixture
def shell(machine):
    """The machine, with an interactive shell on its terminal."""
    machine.environment |= {"PS1": "ready> ", "HISTFILE": "", "TERM": "dumb"}
    machine.on_terminal("bash", "--norc", "--noediting", "-i")
    machine.shows("ready> ")
    return machine


def on_terminal_or_not(test):
    return pytest.mark.parametrize("terminal", [False, True], ids=["no terminal", "terminal"])(test)


# ---- signals ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("number", "code", "terminal"),
    [
        (signal.SIGTERM, 5, False),
        (signal.SIGTERM, 5, True),
        (signal.SIGINT, 5, False),
        (signal.SIGHUP, -signal.SIGHUP, False),
        (signal.SIGUSR1, -signal.SIGUSR1, True),
    ],
)
def test_a_signal_ends_all_processes_and_then_releases_the_lock(machine, number, code, terminal):
    wrapper = machine.lock(WORKERS, "--ttl", "600", terminal=terminal)
    machine.pids(3)
    wrapper.send_signal(number)
    assert machine.running_for_next_holder() == []
    assert wrapper.wait(TIMEOUT_S) == code
    assert not (machine.folder / "next-line").exists()


def test_the_lock_is_held_while_the_command_cleans_up_whatever_signals_follow(machine):
    clean_up = "echo $$ >>pids; until [ -e go ]; do sleep 0.05; done; touch clean; exit"
    wrapper = machine.lock(f"trap {shlex.quote(clean_up)} TERM; {WORKER} & wait", "--ttl", "600")
    machine.pids(1)

    # The first signal starts the cleanup, which waits for the file `go`.
    wrapper.send_signal(signal.SIGINT)
    machine.pids(2)
    for number in (signal.SIGINT, signal.SIGHUP, signal.SIGTERM, signal.SIGINT):
        wrapper.send_signal(number)
    assert not machine.kv.lock(machine.name).try_acquire()
    (machine.folder / "go").touch()
    assert wrapper.wait(TIMEOUT_S) == 5
    assert (machine.folder / "clean").exists()


@pytest.mark.parametrize(
    ("send", "number", "terminal"),
    [
        (os.kill, signal.SIGTERM, False),
        (os.kill, signal.SIGKILL, False),
        (os.killpg, signal.SIGKILL, False),
        (os.killpg, signal.SIGKILL, True),
        (os.kill, signal.SIGSTOP, False),
        (os.kill, signal.SIGSTOP, True),
    ],
)
def test_stubborn_processes_end_before_a_short_lease_expires(machine, send, number, terminal):
    script = f"({STUBBORN} &); timeout 600 {STUBBORN} & {STUBBORN}"
    wrapper = machine.lock(script, "--ttl", "2", terminal=terminal)
    machine.pids(3)
    send(wrapper.pid, number)
    assert machine.running_for_next_holder() == []
    wrapper.send_signal(signal.SIGCONT)
    assert wrapper.wait(TIMEOUT_S) == {signal.SIGSTOP: 1, signal.SIGTERM: 5}.get(number, -number)


def test_a_command_outlasts_many_renewals(machine):
    """The command runs longer than the TTL, so the lease must be renewed."""
    assert machine.lock("sleep 3; exit 7", "--ttl", "2").wait(TIMEOUT_S) == 7


def test_a_revoked_lock_ends_all_processes(machine):
    wrapper = machine.lock(WORKERS, "--ttl", "3")
    machine.pids(3)
    machine.kv.revoke(machine.kv.range(prefix=machine.name)[0].lease)
    assert wrapper.wait(TIMEOUT_S) == 1
    assert machine.running() == []
    assert "lost" in wrapper.stderr.read()


@on_terminal_or_not
@pytest.mark.parametrize(("victim", "code"), [("$$", 137), ("$PPID", 1)], ids=["script", "guardian"])
def test_a_killed_script_or_guardian_leaves_no_worker(machine, victim, code, terminal):
    wrapper = machine.lock(f"echo {victim} >>pids; {WORKER}; true", terminal=terminal)
    pid = machine.pids(2)[0]
    eventually(lambda: state(pid) == "S", "a waiting process")  # by then a guardian has reported its command
    os.kill(pid, signal.SIGKILL)
    assert machine.running_for_next_holder() == []
    assert wrapper.wait(TIMEOUT_S) == code


def test_a_signal_for_the_parent_of_the_command_reaches_the_wrapper(machine):
    assert machine.lock("kill $PPID; sleep 600").wait(TIMEOUT_S) == 5


@on_terminal_or_not
def test_background_processes_survive_a_normal_exit(machine, terminal):
    script = f"nohup {WORKER} >/dev/null 2>&1 & until [ -s pids ]; do sleep 0.05; done; exit 3"
    assert machine.lock(script, terminal=terminal).wait(TIMEOUT_S) == 3
    assert machine.running() == machine.pids(1)


def test_under_nohup_a_hangup_has_no_effect(machine):
    script = "echo $$ >>pids; echo $PPID >>pids; read line; echo got $line"
    wrapper = machine.start("nohup", *machine.line(script), stdin=subprocess.PIPE)
    for pid in (wrapper.pid, *machine.pids(2)):
        os.kill(pid, signal.SIGHUP)
    assert (*wrapper.communicate("input\n", TIMEOUT_S), wrapper.returncode) == ("got input\n", "", 0)


def test_the_command_inherits_nothing_from_the_guardian(machine):
    """Signal masks, descriptors and a binary variable are the same as without ``lock``."""
    machine.environment |= {"LANG": "C", "ODD": os.fsdecode(b"\xff\n")}
    script = "grep -E '^Sig(Blk|Ign)' /proc/self/status; ls /proc/self/fd; echo \"$ODD\" | od -c"
    assert machine.lock(script).communicate() == machine.start("sh", "-c", script).communicate()


def test_a_frozen_application_is_its_own_guardian(machine):
    """A frozen application, as PyInstaller builds it, has no separate Python to run the guardian."""
    application = machine.folder / "application"
    application.write_text(
        "#!/usr/bin/env python\nimport sys, paxos_rsm.cli\nsys.frozen, sys.executable = True, sys.argv[0]\n"
        "paxos_rsm.freeze_support()\npaxos_rsm.cli.main()\n"
    )
    application.chmod(0o755)
    machine.environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    wrapper = machine.start(
        application, "lock", machine.name, "sh", "-c", f"echo $PPID >>pids; {WORKER}; true"
    )
    assert RUN_FLAG in Path(f"/proc/{machine.pids(2)[0]}/cmdline").read_text()
    wrapper.kill()
    eventually(lambda: not machine.running(), "end of the command")


@pytest.mark.parametrize("end", ["killed", "terminated", "terminated with its command", "key deleted"])
def test_one_of_many_machines_runs_the_command_and_another_repeats_an_interrupted_run(machine, end):
    """The first run hangs and is interrupted. Exactly one of the two waiting callers repeats it."""
    script = f"trap 'exit 0' TERM; echo ran >>runs; [ -s pids ] || {WORKER}"
    first = machine.lock(script, "--every", "1000w", "--ttl", "2")
    machine.pids(1)
    others = [machine.lock(script, "--every", "1000w") for _ in range(2)]
    eventually(lambda: len(machine.kv.range(prefix=machine.name)) == 4, "three places and the last run")
    if end == "key deleted":
        machine.kv.delete(machine.kv.election(machine.name).leader().key)
    else:
        first.send_signal(signal.SIGKILL if end == "killed" else signal.SIGTERM)
        if "command" in end:
            with suppress(ProcessLookupError):
                os.killpg(os.getpgid(machine.pids()[0]), signal.SIGTERM)
    assert [(*each.communicate(timeout=TIMEOUT_S), each.returncode) for each in others] == [("", "", 0)] * 2
    assert (machine.folder / "runs").read_text() == "ran\nran\n"


# ---- on a terminal ---------------------------------------------------------------------------------------


def test_a_command_reads_the_terminal_before_and_after_ctrl_z(shell):
    script = "echo $$ >>pids; read a; echo first=$a; read b </dev/tty; echo second=$b; exit 7"
    shell.type(f"{shlex.join(shell.line(script, '--ttl', '600'))}\n")
    (pid,) = shell.pids(1)
    shell.type("one\n")
    shell.shows("first=one")
    shell.type("\x1a")  # Ctrl-Z
    shell.shows("Stopped")
    eventually(lambda: state(pid) == "T", "stop of the command")
    shell.type("fg; echo code=$?\n")
    eventually(lambda: state(pid) != "T", "continuation of the command")
    shell.type("two\n")
    shell.shows("second=two")
    shell.shows("code=7")


def test_a_command_that_is_suspended_for_too_long_never_continues(shell):
    shell.type(f"{shlex.join(shell.line(f'{STUBBORN}; true', '--ttl', '2'))}\n")
    shell.pids(1)
    shell.type("\x1a")  # Ctrl-Z
    shell.shows("Stopped")
    assert shell.running_for_next_holder() == []
    shell.type("fg; echo code=$?\n")
    shell.shows("code=1")


def test_ctrl_c_reaches_the_command_and_the_calling_script_and_ends_background_processes(shell):
    script = (
        f"trap '' TERM; trap 'echo inner=$((1+1)); exit 0' INT; env --default-signal=TERM {WORKER} & wait"
    )
    caller = f"trap 'echo outer=$?' INT; {shlex.join(shell.line(script, '--ttl', '600'))}"
    shell.type(f"sh -c {shlex.quote(caller)}\n")
    shell.pids(1)
    shell.type("\x03")  # Ctrl-C
    assert shell.running_for_next_holder() == []
    shell.shows("inner=2")
    shell.shows("outer=5")


def test_both_ends_of_a_pipeline_read_the_terminal(shell):
    script = "echo $$ >>pids; read a; echo $a; until [ -e go ]; do sleep 0.05; done"
    pager = "(read a; echo piped=$a; read b </dev/tty; echo typed=$b; touch go)"
    shell.type(f"{shlex.join(shell.line(script))} | {pager}; echo code=$?\n")
    shell.pids(1)
    shell.type("one\n")
    shell.shows("piped=one")
    shell.type("two\n")
    shell.shows("typed=two")
    shell.shows("code=0")


# ---- watch and elect -------------------------------------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_the_command_of_a_watch_ends_with_it(machine, number):
    revision = machine.kv.put(machine.name, "v").revision
    watch = machine.start(*command("watch", machine.name, "--rev", str(revision), "--", "sh", "-c", WORKERS))
    machine.pids(3)
    watch.send_signal(number)
    eventually(lambda: not machine.running(), "end of the command")


def test_a_watch_runs_its_command_for_values_that_no_variable_can_hold(machine):
    """Linux limits a variable to 128 KiB, without zero bytes.

    Then the variable is unset, and ``get`` fetches the value.
    """
    longest = 131_071 - len("PAXOS_RSM_WATCH_VALUE=")
    values = b"x" * longest, b"x" * (longest + 1), b"\xff" * 200_000, b"a\0b"
    first, *_ = [machine.kv.put(machine.name, value).revision for value in values]
    fetch = ["get", machine.name, "--print-value-only", "--rev"]
    script = (
        f"echo ${{#PAXOS_RSM_WATCH_VALUE}} $({shlex.join(command(*fetch))} $PAXOS_RSM_WATCH_REVISION | wc -c)"
        f" >>sizes; [ $PAXOS_RSM_WATCH_REVISION != {first + 3} ]"
    )
    line = command("watch", machine.name, "--rev", str(first), "--", "sh", "-c", script)
    warnings = machine.start(*line, stdout=subprocess.DEVNULL).communicate(timeout=TIMEOUT_S)[1]

    # Each line has the size of the variable, and that of the fetched value with its newline.
    sizes = (machine.folder / "sizes").read_text().splitlines()
    assert sizes == [f"{longest} {longest + 1}", f"0 {longest + 2}", "0 200001", "0 4"]
    assert warnings.count("PAXOS_RSM_WATCH_VALUE is not set") == 3


@pytest.mark.parametrize("terminal", [False, True])
@pytest.mark.parametrize("wrapper", ["lock", "watch"])
def test_the_command_inherits_the_descriptors_of_the_caller_and_no_others(machine, wrapper, terminal):
    script = "ls /proc/$$/fd >&7 & wait; echo end >&7; exit 1"
    options = ["--rev", str(machine.kv.put(machine.name).revision)] if wrapper == "watch" else []
    line = command(wrapper, *options, machine.name, "--", "bash", "-c", script)
    start = machine.on_terminal if terminal else machine.start
    start("sh", "-c", 'exec "$@" 7>listed', "sh", *line).communicate(timeout=TIMEOUT_S)
    assert (machine.folder / "listed").read_text().split() == ["0", "1", "2", "7", "end"]


def test_a_leader_with_a_large_proposal_resigns_at_a_hangup(machine):
    leader = machine.start(*command("elect", "--ttl", "600", machine.name, "x" * 100_000))
    assert [leader.stdout.readline() for _ in range(2)][1] == "x" * 100_000 + "\n"
    leader.send_signal(signal.SIGHUP)
    assert leader.wait(TIMEOUT_S) == -signal.SIGHUP
    assert not machine.kv.range(prefix=machine.name)


def test_grace_outlasts_the_lease_and_the_default_on_a_shutdown(machine):
    script = """trap 'sleep 6; touch saved; exit' TERM; echo $$ >>pids; while :; do sleep 0.1; done"""
    wrapper = machine.lock(script, "--grace", "10min", "--ttl", "5")
    machine.pids(1)
    wrapper.terminate()
    assert not machine.running_for_next_holder()
    assert (machine.folder / "saved").exists()


def test_grace_does_not_prolong_a_command_whose_lock_is_lost(machine):
    wrapper = machine.lock(STUBBORN, "--grace", "10min", "--ttl", "600")
    machine.pids(1)
    machine.kv.delete(prefix=f"{machine.name}/")
    assert wrapper.wait(TIMEOUT_S) == 1
    assert not machine.running()
