from paxos_rsm.sim.engine.links import PlayedLinks


def test_a_cut_has_a_direction():
    links = PlayedLinks()
    assert links.cut([1], [1, 2, 3]) == links.cuts == {(1, 2), (1, 3)}
    assert links.is_cut(1, 2)
    assert not links.is_cut(2, 1)
    assert not links.are_linked(2, 1)
    assert links.are_linked(2, 3)


def test_groups_are_separated_and_linked_in_both_directions():
    links = PlayedLinks()
    links.separate([1], [2, 3])
    links.link(3, 1)
    assert links.cuts == {(1, 2), (2, 1)}
