"""Checks one server that has answered: its files, disk, descriptors, certificates and snapshots."""

from collections.abc import Iterator

from paxos_rsm.server.monitoring.problems.alerts import REMEDIES, alert
from paxos_rsm.server.monitoring.problems.capacity import SHARE_MAX
from paxos_rsm.server.monitoring.problems.progress import LEADER_CHANGES
from paxos_rsm.server.monitoring.problems.units import DAY_MS
from paxos_rsm.server.monitoring.problems.wording import utc
from paxos_rsm.slot_log.replica.driver.snapshot_keeper import SLOW_DUMP
from paxos_rsm.util.units import human_bytes
from paxos_rsm.v1 import admin_pb2 as pb

DISK_FREE_BYTES = 1_000_000_000
"""Bytes that should be free besides twice the log's size. On a small disk, half of the disk is enough."""
LOST_FILES_MS = DAY_MS
"""Milliseconds for which lost files are a problem. A job that runs at night is still seen on the next day."""
CERTIFICATE_DAYS = 14
"""Days before a certificate expires at which the warning starts."""
DUPLICATE_MS = 600_000
"""Milliseconds for which a refused second server of a running member is a problem."""


def server_problems(
    server: pb.ServerOverview, refusal: pb.RefusedServer | None, now_ms: int
) -> Iterator[pb.Problem]:
    """Yields the server's problems. ``refusal`` is the latest refusal of a server that claimed to be this member."""
    yield from _lost_files(server)
    yield from _full_disk(server)
    yield from _failing_objects(server)
    yield from _few_descriptors(server)
    yield from _expiring_certificate(server, now_ms)
    yield from _failed_snapshot(server)
    yield from _slow_dump(server)
    yield from _leader_losses(server)
    yield from _expired_revocation_lists(server, now_ms)
    if refusal is not None and refusal.age_ms < DUPLICATE_MS:
        yield _duplicate_server(server.status.name)


def _lost_files(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    name = server.status.name
    if server.repair_error:
        text = f"{name} waits for its files, so it neither votes nor leads: {server.repair_error}"
        remedy = (
            "Put the original files back, and let it write there. Otherwise run `paxos-rsm snapshot save` against it, "
            "and then restart or replace it (docs/operate/runbook.md#deleted-files)"
        )
        yield alert("PaxosFilesLost", text, member=name, remedy=remedy)
    elif server.file_lost_at_ms and server.at_ms - server.file_lost_at_ms < LOST_FILES_MS:
        date = utc(server.file_lost_at_ms)
        text = f"another program has deleted or changed files of {name} on {date}, such as {server.lost_file}"
        yield alert("PaxosFilesLost", text, member=name)


def _full_disk(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    name = server.status.name
    reserve_bytes = min(DISK_FREE_BYTES, server.disk_bytes // 2)
    needed_bytes = 2 * server.status.log_bytes + reserve_bytes
    if server.disk_full:
        yield alert(
            "PaxosDiskFillsUp", f"the disk of {name} is full, so it neither votes nor leads", member=name
        )
    elif server.disk_bytes and server.disk_free_bytes < needed_bytes:
        free = human_bytes(server.disk_free_bytes)
        yield alert("PaxosDiskFillsUp", f"{name} has little space left on its disk: {free}", member=name)


def _failing_objects(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    if server.timer_failures or server.executor_restarts:
        name = server.status.name
        text = (
            f"objects have failed on {name} in the last ten minutes "
            f"(failed timers: {server.timer_failures}, restarts of the executor: {server.executor_restarts})"
        )
        yield alert("PaxosObjectsFail", text, member=name)


def _few_descriptors(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    if server.descriptors_max and server.descriptors > SHARE_MAX * server.descriptors_max:
        name = server.status.name
        percent = 100 * server.descriptors / server.descriptors_max
        yield alert(
            "PaxosFewDescriptors", f"{name} uses {percent:.0f} % of its file descriptors", member=name
        )


def _expiring_certificate(server: pb.ServerOverview, now_ms: int) -> Iterator[pb.Problem]:
    ends_at_ms = server.certificate_ends_at_ms
    if ends_at_ms and ends_at_ms - now_ms < CERTIFICATE_DAYS * DAY_MS:
        name = server.status.name
        certificate = (
            f"the certificate {server.certificate_file}" if server.certificate_file else "a certificate"
        )
        verb = "expires" if ends_at_ms > now_ms else "expired"
        yield alert(
            "PaxosCertificateEnds", f"{certificate} of {name} {verb} on {utc(ends_at_ms)}", member=name
        )


def _failed_snapshot(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    if server.snapshot_error:
        yield pb.Problem(
            alert="PaxosSnapshotsFail",
            member=server.status.name,
            text=f"{server.status.name} cannot take a snapshot, so its log keeps growing: {server.snapshot_error}",
            remedy=REMEDIES["PaxosSnapshotsFail"] + " (docs/operate/runbook.md#the-state-cannot-be-saved)",
        )


def _slow_dump(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    if server.slow_dump_ms:
        yield pb.Problem(
            member=server.status.name,
            text=f"`dump` blocked {server.status.name} for {server.slow_dump_ms / 1000:.1f} s in its last snapshot "
            "or backup, which delays calls and can cause elections",
            remedy=SLOW_DUMP,
        )


def _leader_losses(server: pb.ServerOverview) -> Iterator[pb.Problem]:
    name = server.status.name
    losses = server.leader_losses
    if losses >= LEADER_CHANGES:
        yield pb.Problem(
            member=name,
            text=f"{name} keeps losing its leader ({losses} times in the last minute, without an election)",
            remedy=f"Check the network between {name} and the other members, and whether {name} is overloaded",
        )


def _expired_revocation_lists(server: pb.ServerOverview, now_ms: int) -> Iterator[pb.Problem]:
    """Yields a problem for each expired revocation list. There is no advance warning, as many last only days."""
    name = server.status.name
    for file, ends_at_ms in sorted(server.revocation_list_ends_at_ms.items()):
        if ends_at_ms < now_ms:
            yield pb.Problem(
                member=name,
                text=f"the revocation list {file} of {name} expired on {utc(ends_at_ms)}, so certificates that were "
                "revoked since are still accepted",
                remedy="Replace the file with the CA's current list. A restart is not needed",
            )


def _duplicate_server(name: str) -> pb.Problem:
    return pb.Problem(
        member=name,
        text=f"a second server was started as {name}, and was refused; the member itself runs",
        remedy=f"Find the machine that is a copy of {name}'s, and disable the server there. Do not replace the member",
    )
