"""All servers get new hosts and ports at once, by the steps in docs/operate/members.md."""

from contextlib import closing

from paxos_rsm.testing.local.ports import PortHolder
from tests.integration.command_line import ask
from tests.integration.waiting import eventually, status_now


def set_flag(server, flag, value):
    """Changes the value of a flag for the server's next start."""
    server.flags[server.flags.index(flag) + 1] = value


def listed(urls, without=""):
    """Formats URLs as ``name=url,...``."""
    return ",".join(f"{name}={url}" for name, url in urls.items() if name != without)


def peer_urls(server):
    """Returns the members' URLs as far as this server knows them."""
    return {each.name: each.peer_url for each in status_now(server).members}


def test_all_addresses_change_with_tls(new_cluster):
    def output_of(*words):
        done = ask(
            cluster, *words, "--cacert", str(cluster.certificates / "ca.crt"), "--command-timeout", "60s"
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.decode()

    cluster = new_cluster(3, tls=True)  # the certificate is for 127.0.0.1 and localhost
    cluster.start()
    output_of("put", "key", "kept")
    cluster_id = cluster["n1"].status().cluster_id
    cluster.kill()
    with closing(PortHolder()) as holder:
        ports = dict(zip(("n1", "n2", "n3"), holder.take(3), strict=True))
        urls = {name: f"https://localhost:{port}" for name, port in ports.items()}

        # 1. The servers listen at the new addresses, and dial each other there.
        for server in cluster:
            set_flag(server, "--listen-peer-urls", f"https://127.0.0.1:{ports[server.name]}")
            server.flags += ["--peer-dial-urls", listed(urls, without=server.name)]
        cluster.start()

        # 2. The member list gets the new addresses.
        for name, url in urls.items():
            output_of("member", "update", name, "--peer-urls", url)
        eventually(lambda: all(peer_urls(server) == urls for server in cluster), "new URLs at each server")

        # 3. Each server restarts without --peer-dial-urls.
        for server in cluster:
            del server.flags[-2:]
            set_flag(server, "--initial-cluster", listed(urls))
            server.terminate()
            cluster.start()
        assert output_of("get", "key") == "key\nkept\n"
        assert (status_now(cluster["n1"]).cluster_id, peer_urls(cluster["n1"])) == (cluster_id, urls)
