"""Runs the methods with ``@not_replicated``, which stay outside the log.

Such a method is ordinary code, which calls the service's commands and queries. The log, the terms and the snapshots
know nothing of it. Members and the tester share these modules::

    run        calls the user's method; read this first
    context    the method's ``context`` and ``self``
    commands   derives the idempotency keys of its commands, and counts their outcomes
    failure    decides the status of a failed call
    link       the interface to the caller and to the state

Only a member uses ``threads``, which gives each call a thread, and ``thread_link``, which implements the link there.
"""
