"""Calls a service from a program.

::

    channel            ServiceChannel sends the calls of a stub through a client's session
    front              a user's grpcio server forwards its calls in the same way
    failover_channel   FailoverChannel sends them as plain gRPC calls, without a session
    failover           its rules for retries
    failed_call        its own errors
"""
