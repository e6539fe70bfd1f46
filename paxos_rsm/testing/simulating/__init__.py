"""The parts of ``simulate``. Start at ``examination.py``, which runs the others.

- **The arguments:** ``arguments`` validates them, and ``plan`` holds them.
- **The checks:** ``seed_checks`` runs each seed, with ``contract/`` for the rules of a machine and ``history_check``
  for linearizability. ``process_checks`` repeats the seeds in other processes (``hash_seeds/``). ``suspect_commands``
  finds lines that read a clock, for example.
- **The user's code in the simulator:** ``simulated_machine`` connects it, ``cluster_run`` runs it, and
  ``strict_service`` makes a service's exceptions fatal. ``service_watch`` shows a query that writes.
  ``simulated_tasks`` runs the attempts of a service's tasks, without their code.
- **The workloads:** ``workloads`` accepts the user's. ``drawn_calls`` generates one for a replicated object, and
  ``drawn_requests`` with ``drawn_values`` for a service.
- **A failure:** a check raises a ``finding``, with lines from ``traces``. ``failure_report`` turns it into text.
"""
