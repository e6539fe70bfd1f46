"""Prints the trace of one short run of each named program, as JSON: ``python -m tests.campaigns.programs.traces``."""

import json
import sys

from paxos_rsm.testing.engine.runner import results
from tests.campaigns.worlds import planned

SEED, WORK_S = 1, 6

if __name__ == "__main__":
    traces = {
        run.program.rpartition(".")[2]: [*result.trace, f"ended after {result.simulated_s} s"]
        for run, result in results(*planned(sys.argv[1:], [SEED], WORK_S, traced=True), jobs=1)
    }
    json.dump(traces, sys.stdout)
