from paxos_rsm.ground.spelling import nearest


def test_only_a_similar_name_is_suggested():
    assert nearest("datadir", ["data-dir", "name"]) == "data-dir"
    assert nearest("colour", ["data-dir", "name"]) == ""
