"""Programs and scripts for earlier releases, with servers of this version."""

import runpy

import pytest

from tests.compatibility import RELEASES
from tests.compatibility.transcript import command_lines, transcript

each_release = pytest.mark.parametrize("release", RELEASES, ids=lambda folder: folder.name)


@each_release
async def test_a_program_still_works(new_cluster, release):
    cluster = new_cluster(1)
    cluster.start()
    await runpy.run_path(str(release / "program.py"))["main"](cluster.endpoints)


@each_release
def test_commands_print_the_same(new_cluster, release):
    cluster = new_cluster(1)
    cluster.start()
    text = (release / "commands.txt").read_text()
    assert transcript(cluster, command_lines(text)) == text
