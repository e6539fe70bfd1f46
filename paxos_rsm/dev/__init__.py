"""``paxos-rsm dev``: one real member, whose state is rebuilt from a journal of calls after each save.

::

    reloader.py   owns the port, watches the files, runs stubs.py, and kills and replaces the worker
      worker.py   runs a server, which calls machine.py instead of the user's machine
        machine.py    replays and extends journal.py, and has checks.py look at each call

``command.py`` starts the reloader, and ``stalls.py`` reports a call that hangs.
``terminal.py`` prints, and mutes the user's code during replays and checks.
"""
