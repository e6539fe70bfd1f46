"""Runs the methods with ``@not_replicated``, which stay outside the log.

Such a method is ordinary code, which calls the service's commands and queries. The log, the terms and the snapshots
know nothing of it. Members and the tester share these modules::

    run        calls the user's method; read this first
    context    the method's ``context`` and ``self``
    commands   derives the idempotency keys of its commands, and counts their outcomes
    failure    decides the status of a failed call
    callbacks  what ``context.add_callback`` collects
    link       the interface to the caller and to the state

Only a member uses the others::

    threads      gives each call a thread
    thread_link  implements the link, by passing each step to the event loop
    stopping     ends the calls when the member stops
    garbage      frees the reference cycles that methods leave behind
    new_fields   refuses fields that would be lost during an upgrade
"""
