"""Runs the attempts of tasks, outside the log. ``machine/scheduling/`` has the replicated part.

::

    runner    asks the log for attempts while this member leads, times them, and logs their outcomes
    workers   gives each attempt a thread
    attempt   calls the user's method. The test tools use it too
"""
