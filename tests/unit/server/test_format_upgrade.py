"""A directory is marked before its log has anything that earlier releases would misread, and not sooner."""

from functools import partial

import pytest

from paxos_rsm.api.callers.identity import SERVER
from paxos_rsm.api.kv_codec import encode_command
from paxos_rsm.core.codec.frames import commands_frame
from paxos_rsm.core.paxos.ready import WriteAccepted, WriteCompacted, WriteDecided
from paxos_rsm.core.paxos.types import Ballot, Batch, join_frames
from paxos_rsm.errors import LogIOError
from paxos_rsm.lab.engine.memory import MemoryFiles
from paxos_rsm.machines.kv.types import HALVE, HALVE_ON_WRITE, Put, SetRules
from paxos_rsm.server.format_upgrade import upgrade_format_if_needed
from tests.unit.machines.kv.small_store import store
from tests.unit.server.directories import opened

NEW = SetRules(9, 9, 128, HALVE_ON_WRITE)


def entry(command, caller=SERVER):
    return Batch(join_frames([commands_frame(1, 1, 0, [encode_command(command)], caller)]))


@pytest.mark.parametrize(
    ("rule", "write", "version"),
    [
        (0, WriteAccepted(1, Ballot(1, 1), entry(NEW)), 3),
        (0, WriteDecided(1, entry(NEW)), 3),
        (HALVE_ON_WRITE, WriteDecided(1, entry(Put(b"after a snapshot"))), 3),
        (HALVE, WriteDecided(1, entry(NEW._replace(kept_revisions=HALVE))), 2),
        (0, WriteDecided(1, entry(NEW, caller=None)), 2),
        (0, WriteDecided(1, entry(Put(b"k", entry(NEW).data))), 2),
    ],
)
def test_only_the_new_rule_marks_a_directory_and_a_restart_keeps_the_mark(rule, write, version):
    files = MemoryFiles()
    with opened(files) as directory:
        upgrade_format_if_needed(directory, store(kept_revisions=rule), [write])
    with opened(files) as directory:
        assert directory.identity.format_version == version


def test_the_compaction_after_an_installed_snapshot_marks_the_directory():
    with opened(MemoryFiles()) as directory:
        directory.log.before_append = partial(
            upgrade_format_if_needed, directory, store(kept_revisions=HALVE_ON_WRITE)
        )
        directory.log.append([WriteCompacted(9)])
        assert directory.identity.format_version == 3


def test_the_rule_is_not_logged_if_the_mark_fails(monkeypatch):
    def fail(*_):
        raise OSError(5, "broken")

    files = MemoryFiles()
    with opened(files) as directory, monkeypatch.context() as patch:
        directory.log.before_append = partial(upgrade_format_if_needed, directory, store())
        patch.setattr("paxos_rsm.core.datadir.directory.write_identity", fail)
        with pytest.raises(LogIOError):
            directory.log.append([WriteDecided(1, entry(NEW))])
    with opened(files) as directory:
        assert not directory.recovered.slots
