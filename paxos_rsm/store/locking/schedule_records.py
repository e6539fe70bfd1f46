"""Recognizes the keys in which schedules record their last run, so that bulk changes can spare them.

They have no lease, and a job runs again if its record is deleted or set back. ``run_every``, ``run_cron`` and
``lock --every`` write NAME/last. The scheduler for Celery writes celery/NAME/last-run/ENTRY.
"""

import re

LAST = b"/last"
RUN = re.compile(rb"(\d{9,10}(?:\.\d{3})?)(?: running| repeating)?")
"""Seconds since 1970, and the state of the run. Smaller numbers are taken for an application's own values."""
CELERY_KEY = re.compile(rb"celery/.+/last-run/.+", re.DOTALL)


def may_be_run_record(key: bytes) -> bool:
    """Whether a key has the name of a record. Only its value can tell."""
    return key.endswith(LAST) or CELERY_KEY.fullmatch(key) is not None


def is_run_record(key: bytes, value: bytes) -> bool:
    if CELERY_KEY.fullmatch(key):
        return True
    return key.endswith(LAST) and RUN.fullmatch(value) is not None


def would_repeat_run(key: bytes, old: bytes, new: bytes) -> bool:
    """Whether replacing the value ``old`` of a key with ``new`` may make a job run again."""
    if old == new or not is_run_record(key, old):
        return False
    old_run, new_run = RUN.fullmatch(old), RUN.fullmatch(new)
    return old_run is None or new_run is None or float(new_run[1]) <= float(old_run[1])
