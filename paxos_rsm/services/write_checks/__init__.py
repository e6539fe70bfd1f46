"""Compiles the functions of a service again, with *write checks* and with sorted sets (terms of format 4).

An undo loads the whole state, so an abort must not cause one unless its command may have written. A write check comes
before each assignment, deletion and call, and looks at the actual object. It only takes a note, and reverts nothing.

::

    compiling     finds the functions of a program, and gives them their new code
    rewriting     puts the hooks of the next three modules into a function
    origins       tells from the source where an object comes from

    hooks         the write checks. They report to a ``watches.WriteWatch``
    sorted_sets   gives each set an order that follows from its members
    loose_values  fails a step that has stored a field of a message

    callees       tells what a call may write to
    watches       what a command and a query do about a write
    search        looks for objects in a state

A needless note costs only time. A missed write stays, on every member, and old logs must replay with it. So **the
checks must never learn to see more within a format**, and the order of sets must never change. Recorded cases in
``tests/pythons/test_write_checks.py`` pin both.

The rest of the package uses only the names below.
"""

from paxos_rsm.services.write_checks.callees import CHECKED_CODES
from paxos_rsm.services.write_checks.compiling import CheckedProgram, checked_program
from paxos_rsm.services.write_checks.hooks import hide_checks, note_write, passes_through_cache
from paxos_rsm.services.write_checks.loose_values import LOOSE, stored_loose_value
from paxos_rsm.services.write_checks.watches import CommandWatch, QueryWatch

__all__ = [
    "CHECKED_CODES",
    "LOOSE",
    "CheckedProgram",
    "CommandWatch",
    "QueryWatch",
    "checked_program",
    "hide_checks",
    "note_write",
    "passes_through_cache",
    "stored_loose_value",
]
