"""A replicated gRPC service keeps the state and the idempotency keys that a release has stored."""

import json
from contextlib import closing

import pytest

from paxos_rsm.server.bootstrap.stored_log import open_unchanged
from paxos_rsm.slot_log.codec.frames import frames_in
from tests.compatibility import service_format_2, service_marks
from tests.compatibility.record import (
    FORMAT_2_ARCHIVE,
    MARKS_ARCHIVE,
    SERVICE_ARCHIVE,
    record_format_2,
    record_marks,
    record_service,
)
from tests.compatibility.service import MACHINE, sign
from tests.integration.upgrades.archives import archives
from tests.integration.upgrades.older_clusters import restored, started

data = archives(SERVICE_ARCHIVE, record_service)
format_2 = archives(FORMAT_2_ARCHIVE, record_format_2)
with_watermarks = archives(MARKS_ARCHIVE, record_marks)


def check_guests(server):
    """A new call comes first, so a keyed call that ran again would get another result."""
    assert sign(server.endpoint, "e") == ["a", "b", "c", "d", "e"]
    assert sign(server.endpoint, "a", "result in snapshot") == ["a"]
    assert sign(server.endpoint, "a", "error in snapshot") == "among 1 guests"
    assert sign(server.endpoint, "c", "result in log") == ["a", "b", "c"]
    assert sign(server.endpoint, "c", "error in log") == "among 3 guests"


def test_a_service_is_read_from_its_snapshot_and_its_log(new_cluster, data):
    (server,) = started(new_cluster(1, directory=data / "service", machine=MACHINE))
    check_guests(server)


def test_the_backup_of_a_service_is_restored(new_cluster, data):
    (server,) = restored(new_cluster(1, machine=MACHINE), data / "backup")
    check_guests(server)


@pytest.mark.parametrize("source", ["directory", "backup"])
def test_ids_error_details_and_the_keys_of_callers_are_kept(new_cluster, format_2, source):
    machine = service_format_2.MACHINE
    if source == "backup":
        (server,) = restored(new_cluster(1, machine=machine), format_2 / "backup")
    else:
        (server,) = started(new_cluster(1, directory=format_2 / "service", machine=machine))
    results = json.loads((format_2 / "results.json").read_text())
    results["new"] = service_format_2.leave_two_coats(server.endpoint, "new")
    assert [refusal for *_, refusal in results.values()] == [2, 4, 6]

    assert {key: service_format_2.leave_two_coats(server.endpoint, key) for key in results} == results
    coats = service_format_2.coats(server.endpoint)
    assert [each.ticket for each in coats] == [
        ticket for *tickets, _ in results.values() for ticket in tickets
    ]
    assert [(each.owner, each.hook) for each in coats] == [("ann", 0), ("bob", 0)] * 3


def has_mark_after_snapshot(data_dir):
    """Reads the files, because a member compacts its log once it has begun the newest format."""
    with closing(open_unchanged(data_dir)) as directory:
        saved_slot = max(info.slot for info in directory.snapshots.infos())
        entries = [each.entry for slot, each in directory.recovered.slots.items() if slot > saved_slot]
    return any(frame.first_seq and not frame.session for entry in entries for frame in frames_in(entry))


def test_a_log_with_marks_replays_to_the_same_ids_and_times(new_cluster, with_watermarks):
    cluster = new_cluster(3, directory=with_watermarks / "service", machine=service_marks.MACHINE)
    assert all(has_mark_after_snapshot(server.data_dir) for server in cluster)
    started(cluster)
    recorded = json.loads((with_watermarks / "results.json").read_text())
    assert [line.split()[0] for line in recorded[-3:]] == ["after", "fine", "towing"]
    for server in cluster:
        assert service_marks.tickets(server.endpoint) == recorded
    later = service_marks.tickets(cluster.endpoints, "new")
    assert len({line.split()[1] for line in later}) == len(recorded) + 3
