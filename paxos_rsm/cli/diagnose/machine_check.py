"""Checks a machine, a data directory and certificates without a server, for ``paxos-rsm doctor``.

Figures are judged by the limits for running servers (``server/monitoring/problems/``).
"""

import os
import shutil
import tempfile
import time
from pathlib import Path

from paxos_rsm.cli.failures import BadInput, describe
from paxos_rsm.cli.systemd_unit import as_owner
from paxos_rsm.errors import DirectoryLocked, DirectoryUnusable, LogIOError
from paxos_rsm.net.tls.certificates import end_of
from paxos_rsm.server.monitoring.problems import DISK_FREE_BYTES, REMEDIES, problems_of
from paxos_rsm.slot_log.datadir.dry_files import DryFiles
from paxos_rsm.slot_log.datadir.owners import check_owners, chown_command, foreign_files
from paxos_rsm.slot_log.datadir.verify import DirectoryVerdict, verify
from paxos_rsm.slot_log.replica.checks.forked_logs import FORKED, SEE_FORKS
from paxos_rsm.slot_log.wal.base import KEEP_BOTH
from paxos_rsm.slot_log.wal.recovery import LOG_NAME
from paxos_rsm.util.os import accounts, file_io, optional_calls, resources
from paxos_rsm.v1 import admin_pb2 as pb

SYNCS = 100
SYNCS_S = 2.0
"""Maximum seconds for measuring syncs."""
RECORD = bytes(4096)
DESCRIPTORS_MIN = 4096


def check_directory(directory: Path) -> list[pb.Problem]:
    """Checks the files of a data directory, and the space on its disk. Changes nothing. Raises BadInput."""
    problems = _ownership_problems(directory) + _disk_space_problems(directory) if directory.is_dir() else []
    try:
        check_owners(directory, os.R_OK)
        report = verify(DryFiles(), directory)
    except DirectoryUnusable as error:
        raise BadInput(describe(error)) from None
    except DirectoryLocked:
        text = f"the files in {directory} were not checked, because a server is using them"
        return [*problems, pb.Problem(text=text, remedy="Stop the server first, if you suspect damage")]
    except LogIOError as error:
        remedy = "Replace the disk, and then the member (`paxos-rsm member replace NAME`)"
        return [*problems, pb.Problem(critical=True, text=describe(error), remedy=remedy)]
    if report.verdict is not DirectoryVerdict.INTACT:
        is_refused = report.verdict is DirectoryVerdict.REFUSED
        first = report.first_problem
        where = f" ({first.name}: {first.problem})" if first is not None else ""
        remedy = "Start the server, which fetches what is missing from the other members"
        if is_refused:
            name = report.identity.name if report.identity is not None else "NAME"
            remedy = f"Replace the member (`paxos-rsm member replace {name}`), and start its server again"
        text = f"{directory} is damaged{where}: {'; '.join(report.meaning)}"
        if report.identity is not None and report.identity.refusal.startswith(FORKED):
            text = f"the log in {directory} has forked from the cluster's, so no server starts on it"
            remedy = f"Copy it: it may have writes that the cluster lacks. {SEE_FORKS}"
        elif report.identity is not None and report.identity.refusal:
            text = f"the cluster has refused {directory} as a copy, so no server starts on it"
            remedy = f"{KEEP_BOTH}. {remedy}. If the cluster has no leader, start the old leader first"
        problems.append(pb.Problem(critical=is_refused, text=text, remedy=remedy))
    return problems


def check_machine(directory: Path) -> list[pb.Problem]:
    """Checks whether a server would run well here, with its data in ``directory``. Raises OSError."""
    with as_owner(directory):
        problems = _problems_in(str(directory), sync_p99_us=sync_p99_us(directory))
        problems += _disk_space_problems(directory)
    resources.raise_descriptor_limit()  # as a server does
    limit = resources.descriptor_limit()
    if limit < DESCRIPTORS_MIN:
        text = f"a server that is started here may only have {limit:,} files and connections"
        remedy = "Raise the limit (`ulimit -Hn`, or `LimitNOFILE` in systemd)"
        problems.append(pb.Problem(alert="PaxosFewDescriptors", text=text, remedy=remedy))
    if optional_calls.clock_is_synchronised() is False:
        text = "the clock of this machine is not synchronised"
        remedy = REMEDIES["PaxosClocksDiffer"]
        problems.append(pb.Problem(alert="PaxosClocksDiffer", text=text, remedy=remedy))
    return problems


def check_certificate(file: Path) -> list[pb.Problem]:
    """Checks when the certificates in a file expire. Raises ConfigError."""
    return _problems_in(str(file), certificate_ends_at_ms=int(end_of(file).timestamp() * 1000))


def sync_p99_us(directory: Path) -> int:
    """Measures syncs of a temporary file. Returns the 99th percentile in microseconds."""
    took: list[int] = []
    with tempfile.TemporaryFile(dir=directory) as file:
        ends_at = time.monotonic() + SYNCS_S
        while len(took) < SYNCS and (not took or time.monotonic() < ends_at):
            os.write(file.fileno(), RECORD)
            began = time.perf_counter_ns()
            file_io.sync_data(file.fileno())
            took.append((time.perf_counter_ns() - began) // 1000)
    return sorted(took)[len(took) * 99 // 100]


def _ownership_problems(directory: Path) -> list[pb.Problem]:
    """Finds files that the owner of the directory cannot use. Root could read them, and would not notice."""
    user = directory.stat().st_uid if accounts.is_root() else 0
    for path, owner in foreign_files(directory, user) if user else ():
        name = accounts.user_name(user)
        text = f"{path} belongs to the user {accounts.user_name(owner)}, and {directory} to {name}"
        remedy = f"If the service's user is {name}, run {chown_command(directory, user)}"
        return [pb.Problem(text=text, remedy=remedy)]
    return []


def _disk_space_problems(directory: Path) -> list[pb.Problem]:
    """Checks the free space. Without a log yet, a small disk must meet the limit of a large one to fit the defaults."""
    disk = shutil.disk_usage(directory)
    has_log = any(directory.glob(f"{LOG_NAME}/*.log"))
    disk_bytes = disk.total if has_log else max(disk.total, 2 * DISK_FREE_BYTES)
    return _problems_in(str(directory), disk_bytes=disk_bytes, disk_free_bytes=disk.free)


def _problems_in(name: str, **figures: int) -> list[pb.Problem]:
    """Returns the problems that a server called ``name`` would have if it reported these figures."""
    now_ms = time.time_ns() // 1_000_000
    status = pb.StatusResponse(name=name, leader=name)
    return problems_of([pb.ServerOverview(status=status, started_at_ms=now_ms, **figures)])  # type: ignore[arg-type]
