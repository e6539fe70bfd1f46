"""Replaces ``breakpoint()`` in the members of a local cluster, which have no terminal and would hang."""

import logging
import os
import traceback
from contextlib import suppress
from functools import cache

from paxos_rsm.util.running import FINDINGS_VARIABLE

log = logging.getLogger(__name__)


def skip_breakpoint(*_arguments: object, **_options: object) -> None:
    """The function that PYTHONBREAKPOINT names."""
    caller = traceback.extract_stack(limit=2)[0]
    _report(
        f"{caller.filename}:{caller.lineno}: breakpoint() is skipped, because the members have no terminal"
    )


@cache
def _report(finding: str) -> None:
    log.warning("%s", finding)
    with suppress(KeyError, OSError), open(os.environ[FINDINGS_VARIABLE], "a", encoding="utf-8") as file:
        file.write(f"{finding}. Debug with `paxos-rsm dev`\n")
