"""The process that runs one version of the user's code for ``paxos-rsm dev``.

It starts before that code is saved, and waits for the reloader. It never stops in an orderly way: the reloader kills
it, or it exits after an error.
"""

import asyncio
import os
import signal
import socket
import sys
import threading
from contextlib import suppress
from importlib import import_module, invalidate_caches
from pathlib import Path
from typing import NoReturn

from paxos_rsm.cli.dev.debugger import keep_serving_after_quit
from paxos_rsm.cli.dev.descendants import Descendants
from paxos_rsm.cli.dev.fatal_errors import say_fatal_error
from paxos_rsm.cli.dev.folder import DevFolder
from paxos_rsm.cli.dev.journal import CallJournal
from paxos_rsm.cli.dev.log_output import set_up_logging
from paxos_rsm.cli.dev.machine import DevMachine
from paxos_rsm.cli.dev.muting import allow_muting
from paxos_rsm.cli.dev.sources import find_sources
from paxos_rsm.cli.dev.state_prompt import show_state_on_enter
from paxos_rsm.cli.dev.terminal import say
from paxos_rsm.config import ServerConfig, Tuning
from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.base import StateMachine
from paxos_rsm.machines.effects import EffectStateMachine
from paxos_rsm.net.builtin.bind import INHERITED
from paxos_rsm.server.app import Server
from paxos_rsm.server.assembly import ServerHost
from paxos_rsm.server.bootstrap import code_file
from paxos_rsm.server.bootstrap.machine_loading import load_machine
from paxos_rsm.slot_log.datadir.results_file import RESULTS_NAME
from paxos_rsm.util.os.fork_signals import give_forks_default_signals
from paxos_rsm.util.os.forks import close_in_children

SAVE_STATE_S = 0.25
"""Seconds between two updates of the state's file."""


def main(machine_name: str, folder_path: str, stub_command: str, control_descriptor: str) -> None:
    """Takes the arguments that ``DevWorker`` passes on the command line."""
    _prepare_process()
    control = socket.socket(fileno=int(control_descriptor))
    control.set_inheritable(False)
    address = _receive_listener(control)
    if address is None:
        return
    threading.Thread(target=_exit_with_reloader, args=[control], daemon=True).start()
    try:
        _run(machine_name, DevFolder(Path(folder_path)), address)
    except BaseException as error:  # a module may call sys.exit
        say_fatal_error(error, has_stub_command=bool(stub_command))
    finally:
        _exit()


def _prepare_process() -> None:
    """Does everything that does not depend on the user's code, so that a reload need not wait for it."""
    signal.signal(signal.SIGINT, lambda *_: None)  # the reloader gets Ctrl-C too, and then kills this process
    give_forks_default_signals()
    with suppress(ImportError):  # a raw state machine needs no grpcio
        import_module("grpc")
        import_module("paxos_rsm.grpcio")
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(line_buffering=True, errors="backslashreplace")  # type: ignore[union-attr]
    allow_muting()
    keep_serving_after_quit()


def _receive_listener(control: socket.socket) -> str | None:
    """Waits for the listening socket, and keeps it for the server. Returns its address. None if the reloader ends."""
    _, descriptors, _, _ = socket.recv_fds(control, bufsize=1, maxfds=1)
    if not descriptors:
        return None
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, descriptors[0])
    listener.set_inheritable(False)
    close_in_children(listener)  # a process pool must not hold the port
    host, port = listener.getsockname()
    address = f"{host}:{port}"
    INHERITED[address] = listener
    return address


def _exit_with_reloader(control: socket.socket) -> NoReturn:
    control.recv(1)  # returns when the reloader's end closes
    _exit()


def _exit() -> NoReturn:
    """First terminates the processes of the user's code, because the reloader cannot find them as orphans."""
    try:
        Descendants(os.getpid()).terminate()
    finally:
        os._exit(1)  # sys.exit would wait for the threads that the user's code has started


def _run(machine_name: str, folder: DevFolder, address: str) -> None:
    """Loads the user's code, rebuilds its state, and serves it."""
    machine = DevMachine(_load(machine_name, folder.project), CallJournal(folder.journal))
    set_up_logging(machine_name)
    threading.Thread(target=machine.stalls.watch_forever, daemon=True).start()
    machine.replay()
    asyncio.run(_serve(machine_name, machine, folder, address))


def _load(machine_name: str, project: Path) -> StateMachine:
    invalidate_caches()  # files may have appeared since this process started
    machine = load_machine(machine_name, machine_name)
    if isinstance(machine, EffectStateMachine):
        raise ConfigError(f"{machine_name} is a replicated object. Use `paxos-rsm cluster`")
    module = sys.modules[machine_name.partition(":")[0]]
    source = Path(module.__file__ or "").resolve()
    if not _is_watched(source, project):
        say(f"warning: {source} runs, but is not watched. Use `pip install -e`, or start in its folder")
    return machine


def _is_watched(source: Path, project: Path) -> bool:
    """Takes the real path of a file. Only one outside the project costs a scan, because a link may lead to it."""
    if "site-packages" in source.parts:
        return False
    if source.is_relative_to(project):
        return True
    return any(path.name == source.name and path.resolve() == source for path in find_sources())


async def _serve(machine_name: str, machine: DevMachine, folder: DevFolder, address: str) -> None:
    # The server would refuse changed code if it found the hash of the previous code.
    (folder.member / code_file.NAME).unlink(missing_ok=True)
    (folder.member / RESULTS_NAME).unlink(missing_ok=True)  # it would refuse changed results too
    # Clients cannot dial 0.0.0.0. They reach a container through a port that is published on 127.0.0.1.
    host, _, port = address.partition(":")
    advertised_host = "127.0.0.1" if host == "0.0.0.0" else host
    # No setting comes from the environment, which may name a real data directory.
    config = ServerConfig(
        name="dev",
        data_dir=str(folder.member),
        listen_client_urls=(f"http://{address}",),
        advertise_client_urls=(f"http://{advertised_host}:{port}",),
        listen_peer_urls=("http://127.0.0.1:0",),
        insecure=True,  # only --host opens the port to other machines, and it has no other purpose
        tuning=Tuning(compare_states_ms=0),
    )
    users_machine = machine.machine
    async with Server(config, users_machine, host=ServerHost(wrap=lambda _: machine)) as server:
        say(f"serving {machine_name} at {address}. Enter shows the state, and Ctrl-C stops")
        await asyncio.gather(
            server.wait(),
            show_state_on_enter(users_machine),
            _keep_saving_state(machine, folder.state),
        )


async def _keep_saving_state(machine: DevMachine, path: Path) -> NoReturn:
    """Keeps the state in a file for editors and other terminals, which can read it even while the code is broken."""
    while True:
        await asyncio.sleep(SAVE_STATE_S)
        machine.checks.save_state(path)


if __name__ == "__main__":
    main(*sys.argv[1:])
