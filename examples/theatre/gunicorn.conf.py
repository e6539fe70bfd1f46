"""Starts the server when a worker boots, because the cluster needs a majority even before the first request."""


def post_worker_init(worker: object) -> None:
    from theatre import server

    server.start()
