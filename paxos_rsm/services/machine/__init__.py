"""The state machine that executes the calls of a service. Read ``service_machine`` first.

::

    service_machine   the public class, which delegates to the indented modules
      dispatch        executes one command or query
      upgrades        follows the terms in the log, through named phases
      snapshots       lays out a snapshot, restores it, and hashes it
      hooks           gives the logged time to the user's methods that servers call directly
      class_checks    refuses a class that cannot be replicated
      lost_awaits     finds for it the coroutines that nothing could await
      direct_calls    refuses calls that would bypass the log

    service           what those parts use of the machine
    terms             the proto, the limits and the shape that all members follow
    scheduling/       scheduled commands, and the replicated part of tasks
    steps             runs a command or a deadline, with its clock, its random values and its undo
    execution         calls the user's function, and encodes its outcome
    host_errors       tells the exceptions that stop a member from those that fail a call
    aborts            undoes a command that aborts after a write
    edits             reads or changes one part of the state for an administrator
    deadlines         decides when ``on_deadline`` runs
    undo              takes back the changes of a failed call, with what ``undo_log`` has kept
    rests             counts the rest that a method owes after an undo
    query_check       keeps a query from changing a declared state
    sources           gives each step its logged clock and random values, and ``timed_uuids`` its UUIDs
    sorted_maps       gives protobuf's maps an order
    receipts          the results of keyed commands, for their retries
    context           what a method sees of its call
    streams           turns a generator into a series of queries
    local_state       what differs between members
    loss_check        warns if changed code does not dump all that it has loaded
    observer          lets a tool see what results leave out
    child_dump        makes a dump in a forked process

The machine owns its parts, and passes itself to their methods. No part refers back to it, so a dropped machine frees
its state at once, without the garbage collector.
"""
