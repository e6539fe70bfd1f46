"""The engine for both kinds of runs: members (``sim``) and whole programs (``testing.world``).

In reading order::

    disk     a disk in memory, and its faults
    links    the cuts of a network
    machine  a computer with a disk and clocks
    loop     processes, and the event loop: its time and the order of callbacks
    writer   writes the log of a server, instead of the storage thread
"""
