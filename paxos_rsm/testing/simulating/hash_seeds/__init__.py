"""Runs commands in other processes, with other values of PYTHONHASHSEED and on other days.

The iteration order of a set depends on the hashes of its strings and bytes, which each process seeds differently. A
test in one process cannot find a machine that depends on this order. So new processes import the machine by name, and
execute the commands of every seed. They also repeat the first seeds from the start, which shows whether the workload is
deterministic.

``processes`` starts the processes and sends them a ``job``. Each runs ``worker``, which replies with ``answers``.
"""
