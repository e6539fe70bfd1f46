"""Measures how a backup of etcd is checked and restored, by us and by etcd's own tool.

    python -m benchmarks.etcd_backups                       # a million keys of 100 bytes
    python -m benchmarks.etcd_backups --keys 100000

``ETCDUTL=path`` names another program than the first etcdutl on the path. All files are in a temporary directory.
"""

import argparse
import hashlib
import multiprocessing
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from time import perf_counter

from benchmarks.large_state import puts
from paxos_rsm.core.codec.kv import KvCodec
from paxos_rsm.etcd.files.etcd_database import DatabaseWriter
from paxos_rsm.machines.base import Position
from paxos_rsm.machines.kv.machine import KeyValueMachine

MEGABYTE = 1 << 20


def save(path: Path, keys: int) -> None:
    """Writes a backup with these many keys."""
    machine = KeyValueMachine(KvCodec())
    for put in puts(range(keys), 100, b"v"):
        machine.apply_batch((put,), Position(1, 0))
    with closing(machine.view()) as view, path.open("wb") as file:
        database, digest = DatabaseWriter(machine, view), hashlib.sha256()
        for _ in database.plan():
            pass
        for page in database.pages():
            file.write(page)
            digest.update(page)
        file.write(digest.digest())


def measure(*command: str) -> str:
    """Runs a command. Returns its time and memory as text."""
    started = perf_counter()
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    _, status, usage = os.wait4(process.pid, 0)
    took_s = perf_counter() - started
    if status:
        raise RuntimeError(f"{' '.join(command)} has failed")
    cpu_s = usage.ru_utime + usage.ru_stime
    return f"{took_s:6.1f} s, {cpu_s:6.1f} s of processor time, {usage.ru_maxrss / 1024:6.0f} MiB"


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures restores of a backup of etcd.")
    parser.add_argument("--keys", type=int, default=1_000_000)
    keys = parser.parse_args().keys
    tools = {"paxos-rsm": [sys.executable, "-m", "paxos_rsm.cli"]}
    if etcdutl := os.environ.get("ETCDUTL") or shutil.which("etcdutl"):
        tools["etcdutl"] = [etcdutl]
    with tempfile.TemporaryDirectory() as directory:
        backup = Path(directory, "backup.db")
        # In another process, because the memory of a new process counts from that of its parent.
        saving = multiprocessing.get_context("spawn").Process(target=save, args=(backup, keys))
        saving.start()
        saving.join()
        print(f"{keys:,} keys, {backup.stat().st_size / MEGABYTE:.0f} MiB")
        for name, tool in tools.items():
            status = measure(*tool, "snapshot", "status", str(backup))
            print(f"{name:9}  status   {status}")
            restored = measure(*tool, "snapshot", "restore", str(backup), "--data-dir", f"{directory}/{name}")
            print(f"{name:9}  restore  {restored}")


if __name__ == "__main__":
    main()
