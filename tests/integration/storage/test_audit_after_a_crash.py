"""The audit log of a real server across stops and crashes."""

import json

from paxos_rsm import Client
from tests.integration.command_line import ask
from tests.integration.waiting import TIMEOUT_S, eventually


def test_a_crash_is_marked_and_each_write_has_one_line(new_cluster, tmp_path):
    def lines():
        whole = [each for each in audit.read_text().splitlines() if each.endswith("}")]
        return list(map(json.loads, whole))

    def summary():
        return [
            each.get("gap") or each["key"] for each in lines() if "gap" in each or each["action"] == "put"
        ]

    def put(*keys):
        with Client(server.endpoint, user="root", password="secret", timeout_s=TIMEOUT_S) as kv:
            for key in keys:
                kv.put(key, "1")
        eventually(lambda: keys[-1] in summary(), "line of the write")

    audit = tmp_path / "audit.log"
    cluster = new_cluster(1)
    server = cluster["n1"]
    server.flags += ["--audit-log", str(audit)]
    cluster.start()
    for words in ("user", "add", "root:secret"), ("user", "grant-role", "root", "root"), ("auth", "enable"):
        assert ask(cluster, *words).returncode == 0
    put("a")

    # A stop leaves no gap, and repeats nothing even in a new file.
    server.terminate(TIMEOUT_S)
    audit.rename(tmp_path / "rotated.log")
    cluster.start()
    put("b")
    assert summary() == ["b"]

    # A power failure loses the end of the file, from the middle of a line on.
    size = audit.stat().st_size
    put("c", "d", "e")
    server.kill()
    audit.write_bytes(audit.read_bytes()[: size + 10])
    cluster.start()
    put("f")
    assert summary() == ["b", "crash", "c", "d", "e", "f"]

    # A crash that loses nothing repeats nothing.
    server.kill()
    cluster.start()
    put("g")
    assert summary() == ["b", "crash", "c", "d", "e", "f", "crash", "g"]
