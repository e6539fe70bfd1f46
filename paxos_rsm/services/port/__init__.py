"""Serves a service in a server, over gRPC and HTTP.

::

    hosting          connects a service to the server that runs it
    objections       finds the values of one process that commands use
    grpc_port        lists the methods, and begins each call; read this first
    port_command     a call of a command, until its result
    port_query       a call of a query or a stream, until its answer or its last page
    resting          holds commands back while their method rests after an undo
    hang_watch       ends the server if a step never ends
    resources        what these calls share, and the memory for their responses
    http_port        turns an HTTP request into such a call, by the Connect protocol
    connect_requests, connect_errors, json_threads   the parts of http_port
    counts           counts the calls that come through sessions instead
"""
