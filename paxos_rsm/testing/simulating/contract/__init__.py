"""Checks the rules of a state machine, its *contract*, without a cluster. Start at ``contract.py``.

Several machines get the same commands, and must agree on every result and digest. The phases run in this order:

1. ``first_machine``: one machine records the results and digests. Queries must not change its state, and its snapshots
   must restore that state.
2. ``second_machine``: a new machine runs the commands on another day, in batches if it supports them.
3. ``restored_machine``: a machine is repeatedly replaced by one that has restored its snapshot over an older state.
4. ``bad_input``: two machines get random and damaged bytes, and must not raise.
5. ``optional_checks``: timers expire and queries wait on two machines, one of which restores snapshots.
   That also runs the scheduled commands of a service, and the attempts of its tasks (``pending_calls``).

A replicated object need not be deterministic, so two runs of its commands are never compared. After the first phase,
only ``effect_check`` runs: one machine executes the commands, and another one applies their effects.
"""
