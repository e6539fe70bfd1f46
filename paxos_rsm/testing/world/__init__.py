"""A simulated world that runs whole asyncio programs unchanged: servers, clients, and the user's own code.

It runs on ``testing/engine``, which has the event loop, processes, machines and disks. In reading order::

    program        simulate_program, and the world that it passes to a program
    program_run    the parameters of a run
    base           the event loop, network and timeline that all parts of a world share
    network        connections between machines, and their faults
    sockets        sockets that programs pass to the event loop
    simulated_tls  certificates, and the handshake that exchanges them
    surroundings   everything else that a program may use: clocks, randomness, threads
    not_simulated  the error for operations that cannot be simulated
    servers        a cluster of real servers
    workers        runs the attempts of a service's tasks, instead of threads
    rules          checks the rules of the protocol on them
    random_faults  injects the faults
    rot            flipped bits on the disks of servers
    event_log      the events before a failure
    explain        the message of a failure

The table of faults, the runner of many seeds and the reduction of a failing one are in ``testing/engine``, too.
"""
