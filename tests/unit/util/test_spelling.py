from paxos_rsm.util.spelling import nearest


def test_only_a_similar_name_is_suggested():
    assert nearest("datadir", ["data-dir", "name"]) == "data-dir"
    assert nearest("colour", ["data-dir", "name"]) == ""
