"""Owns the time of the state machine, which has no clock.

``notices`` bring the time of day and the code versions into the log. ``timers`` measures the machine's timers, and
makes the leader's timeouts. ``timer_requests``, ``rearming`` and ``lease_ages`` renew leases and keep their ages.
"""
