"""How the client library reaches a cluster: sessions, retries, timeouts, fail-over and credentials.

Read ``session`` first: it sends commands and reads over one ``stream``. ``window`` (commands) and ``reads`` (queries)
track what is in flight, without a clock or a socket. ``endpoints`` chooses the next server, and ``connections`` owns
the connection to it.
"""
