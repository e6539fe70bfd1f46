"""The deterministic engine of both simulators, ``testing.protocol_sim`` and ``testing.world``.

In reading order::

    loop      processes, and the event loop: its time and the order of callbacks
    machine   a computer with a disk and clocks
    disk      simulates every fault of a disk, on the files of ``memory``
    links     the network links that are cut; ``bandwidth`` limits links and disks
    writer    writes the log of a server, instead of the storage thread
    faults    the table of faults, and the random numbers of a seed
    runner    simulates runs in separate processes; ``campaign`` adds up their results
    minimize  reduces a failing run
"""
