"""Plays the same faults with PySyncObj and with paxos_rsm, and prints a table of what a program notices.

    pip install pysyncobj
    python -m benchmarks.beside_pysyncobj

Both have three members on this machine with their default settings, and PySyncObj has its journal. The program calls
paxos_rsm through a client. With PySyncObj it is the third member. In both cases a proxy can lose the answers to it.
"""

import argparse
import ast
import logging
import multiprocessing
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.metadata import version
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from examples.inventory import Inventory
from paxos_rsm import Client
from paxos_rsm.objects import command
from paxos_rsm.testing.local.cluster import LocalCluster
from paxos_rsm.testing.local.links import CLIENTS, Links
from paxos_rsm.testing.local.ports import PortHolder

ROOT = Path(__file__).parent.parent
MEMBERS = ("n1", "n2", "n3")
TIMEOUT_S = 5.0
"""Seconds until a call without a result fails."""
POLL_S = 0.02
BOLTS = 10


class NewInventory(Inventory):
    """The next version of the class."""

    @command(since=2)
    def clear(self, item: str) -> int:
        """Removes all of an item, and returns how many there were."""
        return self.stock.pop(item, 0)


class CallFailed(Exception):
    """An error of PySyncObj."""


class System(ABC):
    """Three members, and a program that calls their methods."""

    links: Links
    called: tuple[str, ...]
    """The members to which the program has connections."""
    stock = 0
    """Number of bolts after the last call of :meth:`add`."""

    @abstractmethod
    def call(self, method: str, *arguments: Any) -> Any:
        """Calls a method once, from the program. Raises an exception if there is no result."""

    @abstractmethod
    def count(self) -> int:
        """Asks another member for the number of bolts."""

    @abstractmethod
    def leader(self) -> str:
        """Waits for a leader that is not the program itself. Returns its name."""

    @abstractmethod
    def kill(self, *names: str) -> None:
        """Kills members."""

    @abstractmethod
    def start(self, *names: str) -> None:
        """Starts members that were killed."""

    @abstractmethod
    def upgrade(self, name: str) -> None:
        """Stops a member in order, and starts it with the next version of the class."""

    def finish_upgrade(self) -> str:
        """Does what is necessary when all members have the next version. Returns what that is."""
        return ""

    @contextmanager
    def losing_answers(self) -> Iterator[None]:
        """Holds everything that is sent to the program. At the end, breaks its connections."""
        self.leader()
        for name in self.called:
            self.links.cut(name, CLIENTS)
        yield
        self.links.heal_all(held="drop")

    def outcome(self, method: str, *arguments: Any) -> str:
        """Calls a method once. Returns the result or the name of the error."""
        try:
            return str(self.call(method, *arguments))
        except CallFailed as failed:
            return f"`{failed}`"
        except Exception as error:
            return f"`{type(error).__name__}`"

    def works(self, method: str, *arguments: Any) -> str:
        outcome = self.outcome(method, *arguments)
        return "works" if outcome.isdigit() else outcome

    def add(self, count: int) -> str:
        """Adds bolts. Repeats the call until it succeeds, and returns which errors there were."""
        errors: dict[str, None] = {}
        while not (outcome := self.outcome("add", "bolt", count)).isdigit():
            errors[outcome] = None
        self.stock = int(outcome)
        return f"the call fails with {', '.join(errors)} and is repeated" if errors else "no error"


# ---- paxos_rsm ---------------------------------------------------------------------------------------------


class Ours(System):
    """Servers and a client."""

    called = MEMBERS

    def __init__(self, stack: ExitStack) -> None:
        self._cluster = stack.enter_context(LocalCluster(3, machine=Inventory, proxied_clients=True))
        self.links = self._cluster.links
        direct = [server.direct_endpoint for server in self._cluster]
        self._other = stack.enter_context(Client(direct)).object(Inventory)
        client = stack.enter_context(Client(self._cluster.endpoints, timeout_s=TIMEOUT_S))
        self._shop = client.object(NewInventory)

    def call(self, method: str, *arguments: Any) -> Any:
        return getattr(self._shop, method)(*arguments)

    def count(self) -> int:
        return self._other.call(Inventory.count, "bolt")

    def leader(self) -> str:
        return self._cluster.wait_for_leader()

    def kill(self, *names: str) -> None:
        for name in names:
            self._cluster[name].kill()

    def start(self, *_names: str) -> None:
        self._cluster.start()

    def upgrade(self, name: str) -> None:
        server = self._cluster[name]
        server.terminate()
        server.flags[server.flags.index("--machine") + 1] = "benchmarks.beside_pysyncobj:NewInventory"
        self._cluster.start()


# ---- PySyncObj ---------------------------------------------------------------------------------------------


def member(address: str, others: list[str], folder: str, is_new: bool, calls: Connection) -> None:
    """Runs a member, which executes the calls from a pipe."""
    from pysyncobj import FAIL_REASON, SyncObjException, replicated  # type: ignore[import-not-found]

    from benchmarks import pysyncobj_inventory

    present: Any = pysyncobj_inventory.Inventory

    class Next(present):  # type: ignore[misc]
        @replicated(ver=1)  # type: ignore[untyped-decorator]
        def clear(self, item: str) -> Any:
            return self.stock.pop(item, 0)

    logging.disable()  # it logs an exception of a method twenty times a second
    reasons = {value: name for name, value in vars(FAIL_REASON).items()}
    stock = (Next if is_new else present)(address, others, folder)
    while True:
        method, arguments, options = calls.recv()
        try:
            calls.send((getattr(stock, method)(*arguments, **options), None))
        except SyncObjException as failed:
            calls.send((None, reasons.get(failed.errorCode, failed.errorCode)))
        except Exception as error:
            calls.send((None, type(error).__name__))


class Theirs(System):
    """Three members. The last one is the program."""

    called = MEMBERS[:2]

    def __init__(self, stack: ExitStack) -> None:
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ports = stack.enter_context(PortHolder())
        one, two, three = ports.take(3)
        self.links = Links({}, ports, client_ports={"n1": one, "n2": two})
        stack.callback(self.links.close)
        # Of two members, the one whose address sorts later opens the connection. The program has the last address.
        self._addresses = {"n1": f"127.0.0.1:{one}", "n2": f"127.0.0.1:{two}", "n3": f"localhost:{three}"}
        self._running: dict[str, tuple[multiprocessing.process.BaseProcess, Connection]] = {}
        stack.callback(lambda: self.kill(*self._running))
        self.start(*MEMBERS)

    def start(self, *names: str, is_new: bool = False) -> None:
        context = multiprocessing.get_context("spawn")
        for name in names:
            folder = self._folder / name
            folder.mkdir(exist_ok=True)
            others = [address for other, address in self._addresses.items() if other != name]
            if name == MEMBERS[2]:
                others = [f"127.0.0.1:{self.links.port(CLIENTS, other)}" for other in self.called]
            calls, theirs = context.Pipe()
            arguments = (self._addresses[name], others, str(folder), is_new, theirs)
            process = context.Process(target=member, args=arguments)
            process.start()
            self._running[name] = process, calls

    def kill(self, *names: str) -> None:
        killed = [self._running.pop(name) for name in names]
        for process, _ in killed:
            process.kill()
        for process, calls in killed:
            process.join()
            calls.close()

    def _ask(self, name: str, method: str, *arguments: Any, **options: Any) -> Any:
        calls = self._running[name][1]
        calls.send((method, arguments, options))
        result, error = calls.recv()
        if error is not None:
            raise CallFailed(error)
        return result

    def call(self, method: str, *arguments: Any) -> Any:
        return self._ask(MEMBERS[2], method, *arguments, sync=True, timeout=TIMEOUT_S)

    def count(self) -> int:
        found: int = self._ask(min(self._running), "count", "bolt")
        return found

    def leader(self) -> str:
        while True:
            for name in self._running:
                if self._ask(name, "_isLeader"):
                    if name in self.called:
                        return name
                    self._ask(name, "transferLeadership")
            time.sleep(POLL_S)

    def upgrade(self, name: str) -> None:
        self._ask(name, "destroy_synchronous")
        self.kill(name)
        self.start(name, is_new=True)

    def finish_upgrade(self) -> str:
        self._ask(MEMBERS[2], "setCodeVersion", 1)
        while self._ask(MEMBERS[2], "getCodeVersion") != 1:
            time.sleep(POLL_S)
        return "`setCodeVersion(1)`"


# ---- what happens ------------------------------------------------------------------------------------------


@contextmanager
def started(kind: Callable[[ExitStack], System]) -> Iterator[System]:
    """Starts three members that have some bolts."""
    with ExitStack() as stack:
        system = kind(stack)
        system.add(BOLTS)
        yield system


def leader_killed(kind: Callable[[ExitStack], System], kills: int) -> str:
    times, errors = [], set()
    for _ in range(kills):
        with started(kind) as system:
            system.kill(system.leader())
            began = time.monotonic()
            errors.add(system.add(1))
            times.append(time.monotonic() - began)
    return f"{' or '.join(errors)}; a result after {min(times):.1f} to {max(times):.1f} s"


def answer_lost(kind: Callable[[ExitStack], System]) -> str:
    with started(kind) as system, ThreadPoolExecutor(1) as pool:
        before = system.stock
        with system.losing_answers():
            adding = pool.submit(system.add, 1)
            while system.count() <= before:
                time.sleep(POLL_S)
        return f"{adding.result()}; 1 bolt was added, and the stock has {system.stock - before} more"


def all_killed(kind: Callable[[ExitStack], System]) -> str:
    with started(kind) as system:
        before = system.stock
        system.kill(*MEMBERS)
        system.start(*MEMBERS)
        system.add(1)
        return f"{system.stock - 1} of {before} bolts are there"


def method_added(kind: Callable[[ExitStack], System]) -> str:
    with started(kind) as system:
        outcomes = []
        for name in reversed(MEMBERS):  # the program first
            system.upgrade(name)
            system.add(1)
            outcomes.append(system.works("clear", "bolt"))
        if done := system.finish_upgrade():
            outcomes.append(f"after {done}: {system.works('clear', 'bolt')}")
        return ", ".join(outcomes)


def wrong_argument(kind: Callable[[ExitStack], System]) -> str:
    with started(kind) as system:
        outcomes = [system.works("add", "bolt", "three"), system.works("add", "bolt", 1)]
        system.kill(*MEMBERS)
        system.start(*MEMBERS)
        return (
            f"{outcomes[0]}; the next call: {outcomes[1]}; after a restart: {system.works('add', 'bolt', 1)}"
        )


def lines(kind: Callable[[ExitStack], System]) -> str:
    """Counts the lines of a program without comments, docstrings and empty lines."""
    path = "examples/inventory.py" if kind is Ours else "benchmarks/pysyncobj_inventory.py"
    tree = ast.parse((ROOT / path).read_text(encoding="utf-8"))
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef) and ast.get_docstring(node):
            del node.body[0]
    return str(sum(map(bool, ast.unparse(tree).splitlines())))


def main() -> None:
    parser = argparse.ArgumentParser(description="Runs the same faults with PySyncObj and with paxos_rsm.")
    parser.add_argument("--kills", type=int, default=5, help="how often the leader is killed")
    given = parser.parse_args()
    rows: Mapping[str, Callable[[Callable[[ExitStack], System]], str]] = {
        "lines of the program": lines,
        "the leader is killed": partial(leader_killed, kills=given.kills),
        "an answer is lost": answer_lost,
        "all members are killed, and started again": all_killed,
        "a rolling restart adds a method, which is called after each member": method_added,
        '`add("bolt", "three")`': wrong_argument,
    }
    print(f"| | PySyncObj {version('pysyncobj')} | paxos_rsm |\n|---|---|---|")
    for title, play in rows.items():
        print(f"| {title} | {play(Theirs)} | {play(Ours)} |", flush=True)


if __name__ == "__main__":
    main()
