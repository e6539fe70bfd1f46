"""Lengths of time in milliseconds, the unit of the servers' reports."""

HOUR_MS = 3_600_000
DAY_MS = 86_400_000
