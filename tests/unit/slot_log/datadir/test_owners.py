"""Files of the wrong user are named, with the cure. These tests need root."""

import pytest

from paxos_rsm.errors import DirectoryUnusable
from paxos_rsm.slot_log.datadir.owners import check_owners
from paxos_rsm.util.os import accounts
from tests.unit.cli.helpers import run
from tests.unit.slot_log.datadir.other_owner import OWNER, directory_of_owner


@pytest.fixture
def theirs():
    """A directory that belongs to the user OWNER."""
    yield from directory_of_owner()


def test_files_of_root_are_named_with_the_command_that_cures_it(theirs):
    (theirs / "identity").touch(0o600)
    cure = f"`chown -R {OWNER} {theirs}`"
    with accounts.as_user(OWNER, OWNER), pytest.raises(DirectoryUnusable) as caught:
        check_owners(theirs)
    assert f"{theirs}/identity belongs to the user root" in str(caught.value)
    assert cure in str(caught.value)
    assert cure in run("doctor", "--data-dir", str(theirs)).output


def test_a_folder_with_files_of_other_programs_passes_the_owner_check(theirs):
    (theirs / "postgresql").mkdir()
    theirs.chmod(0o755)
    with accounts.as_user(OWNER + 1, OWNER):
        check_owners(theirs)
