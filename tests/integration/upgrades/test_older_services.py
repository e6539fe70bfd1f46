"""A replicated gRPC service keeps the state and the idempotency keys that a release has stored."""

import pytest

from tests.compatibility import FOLDER
from tests.compatibility.record import SERVICE_ARCHIVE, record_service, unpack
from tests.compatibility.service import MACHINE, sign
from tests.integration.upgrades.older_clusters import restored, started

RECORDED = sorted(each.parent.name for each in FOLDER.glob(f"*/{SERVICE_ARCHIVE}"))


@pytest.fixture(scope="module", params=[*RECORDED, "unreleased"])
def data(request, tmp_path_factory):
    copy = tmp_path_factory.mktemp("service")
    if request.param in RECORDED:
        folder = FOLDER / request.param
    else:
        record_service(folder := copy)
    with (folder / SERVICE_ARCHIVE).open("rb") as archive:
        unpack(archive, copy)
    return copy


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
