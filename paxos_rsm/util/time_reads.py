"""Records whether a query has read the time of its state machine.

The flag cannot be an attribute of the machine, because a user's ``dump`` may enumerate or pickle those. Each thread
has its own, and runs only one query at a time.
"""

import threading


class _TimeReads(threading.local):
    has_read = False
    """Whether a ``time_ms`` was read since the latest query began."""


TIME_READS = _TimeReads()
