"""Files are deleted under real servers. The kinds of losses are in tests/unit/core/wal/test_lost_files.py."""

import shutil

from tests.integration.waiting import eventually


def test_nothing_acknowledged_is_lost_when_all_servers_lose_their_files(new_cluster):
    cluster = new_cluster()
    cluster.start()
    with cluster.client() as kv:
        kv.put("before", "1")
        for server in cluster:
            for segment in server.data_dir.glob("log/*.log"):
                segment.unlink()

        def told():
            return [each.member for each in kv.overview().problems if each.alert == "PaxosFilesLost"]

        eventually(lambda: len(told()) == 3, "problem at each idle server")
        kv.put("between", "2")
    for server in cluster:
        assert "another program has deleted or changed files" in server.log()
        shutil.rmtree(server.data_dir, ignore_errors=True)  # the server may already be writing there again
    cluster.terminate()
    cluster.start()
    with cluster.client() as kv:
        assert [kv.get(key).value for key in ("before", "between")] == [b"1", b"2"]
