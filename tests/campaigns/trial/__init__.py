"""The trial before a release: the bank, locks, watches, users, TLS and a small quota together, on real servers.

``run.py`` adds the clients of ``clients.py`` and the checks of ``checks.py`` to those of ``paxos-rsm chaos``.
"""
