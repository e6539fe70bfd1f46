"""pdb's modes, on every version of Python. tests/integration/cli/test_dev_projects.py quits the real debugger."""

import pdb

from paxos_rsm.cli.dev.debugger import keep_serving_after_quit


def test_a_debugger_with_modes_gets_none_and_keeps_its_other_options(monkeypatch):
    class WithModes:
        def __init__(self, mode=None, colorize=False):
            self.options = mode, colorize

    monkeypatch.setattr(pdb, "Pdb", WithModes)
    keep_serving_after_quit()
    assert pdb.Pdb(mode="inline", colorize=True).options == (None, True)


def test_a_debugger_without_modes_stays(monkeypatch):
    class WithoutModes:
        def __init__(self, skip=None): ...

    monkeypatch.setattr(pdb, "Pdb", WithoutModes)
    keep_serving_after_quit()
    assert pdb.Pdb is WithoutModes
