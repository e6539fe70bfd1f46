"""Cancels watches on the server's side."""


def cancel_all(cluster, reason):
    """Cancels all watches, as a server does if the client is too slow."""
    for call in cluster._services.api.etcd._watches.streams:
        for watch in list(call._watches.values()):
            watch.hub_watch.cancel()
            call.watch_ended(watch, 0, watch.hub_watch.next_revision, reason)
