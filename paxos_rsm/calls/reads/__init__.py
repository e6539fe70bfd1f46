"""Owns the execution of queries, for all services.

Read ``queries`` first: it lists the steps of a read. The other modules serve queries that wait, need the time, or have
large answers.
"""
