"""Checks whether a recorded history of client operations is linearizable.

The package only uses the standard library and `paxos_rsm.errors`, so it is independent of the code that it checks and
works for histories of any system. Read `linearizability` first; `wgl` has the search.
"""

from paxos_rsm.checker import models
from paxos_rsm.checker.history import Operation, Recorder, read_history, write_history
from paxos_rsm.checker.history_plot import draw_html, draw_svg
from paxos_rsm.checker.linearizability import check
from paxos_rsm.checker.model import Model
from paxos_rsm.checker.result import Result, Verdict
from paxos_rsm.checker.revisions import check_revisions

__all__ = [
    "Model",
    "Operation",
    "Recorder",
    "Result",
    "Verdict",
    "check",
    "check_revisions",
    "draw_html",
    "draw_svg",
    "models",
    "read_history",
    "write_history",
]
