"""The replicated part of scheduled commands and tasks (protocol.md, "Scheduled commands and tasks").

Pending calls are state, in the format of ``state/declared/marked_methods.py``. Nothing here knows of leaders or
threads. ``services/tasks/`` runs the attempts. Each module imports only those below it::

    due_commands    runs the scheduled commands that a logged time has made due
    task_commands   executes Start and Finish, by which the log grants and ends a task's attempts
    repetitions     keeps one pending call for each method with ``every``
    schedule        what ``schedule`` and ``cancel`` do in a command
    queues          keeps the pending calls sorted by their times
    timeouts        says which calls are timeouts, and how an outage restarts them
    decorators      ``@scheduled`` and ``@task``
"""
