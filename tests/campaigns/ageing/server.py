"""The command ``paxos-rsm``, which reports its heap on a signal.

Usage: ``python -m tests.campaigns.ageing.server FOLDER ARGUMENTS``
"""

import runpy
import signal
import sys

from tests.campaigns.ageing.heap import report_heap

HEAP_SIGNAL = signal.SIGWINCH

if __name__ == "__main__":
    folder = sys.argv.pop(1)
    signal.signal(HEAP_SIGNAL, lambda *_: report_heap(folder))
    runpy.run_module("paxos_rsm.cli", run_name="__main__")
