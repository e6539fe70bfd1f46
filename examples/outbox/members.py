"""The settings of several members on one host."""

from paxos_rsm import ServerConfig

FIRST_PORT = 2379


def client_url(number: int) -> str:
    return f"http://127.0.0.1:{FIRST_PORT + 2 * number - 2}"


def peer_url(number: int) -> str:
    return f"http://127.0.0.1:{FIRST_PORT + 2 * number - 1}"


def config(number: int, size: int = 3) -> ServerConfig:
    return ServerConfig(
        name=f"n{number}",
        data_dir=f"outbox-{number}",
        initial_cluster=",".join(f"n{each}={peer_url(each)}" for each in range(1, size + 1)),
        listen_client_urls=(client_url(number),),
        listen_peer_urls=(peer_url(number),),
    )
