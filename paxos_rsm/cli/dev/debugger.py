"""Makes pdb's ``q`` fail only the paused call, on every version of Python."""

import inspect
import pdb
from typing import Any


def keep_serving_after_quit() -> None:
    """Since Python 3.14, ``breakpoint()`` creates its debugger with ``mode="inline"``, whose ``q`` exits the process.

    A debugger without a mode raises BdbQuit, as in earlier versions. Replacing the class leaves ``pdb.set_trace`` and
    ``PYTHONBREAKPOINT`` as they are.
    """
    if "mode" not in inspect.signature(pdb.Pdb.__init__).parameters:
        return

    class PdbWithoutMode(pdb.Pdb):
        def __init__(self, *arguments: Any, **options: Any) -> None:
            options.pop("mode", None)
            super().__init__(*arguments, **options)

    pdb.Pdb = PdbWithoutMode  # type: ignore[misc]
