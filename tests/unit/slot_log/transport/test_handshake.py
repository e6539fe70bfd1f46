"""Whether server ME accepts the Hello of a peer. ``check_hello`` returns a refusal, or None to accept. A fatal refusal
stops the refused server. The book records the members and their earlier Hellos.
"""

import re
from dataclasses import replace
from itertools import product

import pytest

from paxos_rsm.paxos.membership import Member
from paxos_rsm.paxos.messages import Accepted
from paxos_rsm.paxos.types import NO_BALLOT, Ballot
from paxos_rsm.slot_log.codec.boots import BOOTS_MAX, Boot
from paxos_rsm.slot_log.codec.messages import MalformedMessage
from paxos_rsm.slot_log.transport.handshake import (
    LEVEL_MIN,
    STRANGERS_MAX,
    PeerBook,
    Refusal,
    RefusalReason,
    check_hello,
    hello_from_pb,
    hello_to_pb,
    refusal_from_pb,
    refusal_to_pb,
)
from paxos_rsm.v1 import paxos_pb2 as pb
from tests.support.forms import for_each
from tests.unit.slot_log.transport.helpers import configuration_of, hello_of, restarted, wiped

ME, N2, N3 = hello_of(1), hello_of(2), hello_of(3)


def book(formed=False):
    """Returns the book of ME in a cluster of three, before or after the cluster has formed."""
    known = PeerBook({1, 2, 3})
    if formed:
        known.set_configuration(configuration_of(ME, N2, N3))
    return known


def refusal_of(theirs, known):
    """Returns ME's refusal of this Hello, or None."""
    return check_hello(ME, theirs, known)


# ---- who is taken ----------------------------------------------------------------------------------------


def test_a_member_is_taken_also_after_a_restart():
    for known in (book(), book(formed=True)):
        assert check_hello(ME, N2, known) is None
        assert check_hello(ME, replace(N2, formed=True), known) is None
        known.hear(replace(N2, promised=Ballot(4, 1001)))
        assert check_hello(ME, restarted(N2, promised=Ballot(4, 1001)), known) is None


def test_before_the_cluster_has_formed_a_wiped_member_is_accepted():
    known = book()
    known.hear(N2)
    assert check_hello(ME, wiped(N2), known) is None


# ---- who is not ------------------------------------------------------------------------------------------


def heard(hello):
    """Returns the book of a server that has accepted this Hello."""
    known = book()
    known.hear(hello)
    return known


ADD = "`paxos-rsm member add {} --peer-urls http://127.0.0.1:1`, then .* --initial-cluster-state existing"
REFUSED = {
    "another cluster": (
        *(replace(N2, cluster_id=78), book(), RefusalReason.WRONG_CLUSTER, False),
        "cluster 4e, .* cluster 4d: .*--initial-cluster",
    ),
    "no common version": (
        replace(N2, versions=(2, 3)),
        book(),
        RefusalReason.VERSION,
        False,
        "versions 2, 3",
    ),
    "no version": (replace(N2, versions=()), book(), RefusalReason.VERSION, False, "versions none"),
    "our own name": (
        *(replace(ME, process=99), book(), RefusalReason.NOT_A_MEMBER, False),
        "two servers have the same --name",
    ),
    "no member, forming": (hello_of(4), book(), RefusalReason.NOT_A_MEMBER, False, ADD.format("n4")),
    "no member, formed": (hello_of(4), book(True), RefusalReason.NOT_A_MEMBER, True, ADD.format("n4")),
    "we have yet to learn of it": (
        *(replace(hello_of(4), joining=True), book(True), RefusalReason.NOT_A_MEMBER, False),
        "is not a member",
    ),
    "wiped": (
        *(wiped(N2), book(True), RefusalReason.UNKNOWN_INCARNATION, True),
        "wiped .* `paxos-rsm member replace n2`",
    ),
    "it may know a later configuration": (
        *(replace(wiped(N2), formed=True), book(True), RefusalReason.UNKNOWN_INCARNATION, False),
        "wiped",
    ),
    "fewer starts than before": (
        *(
            replace(N2, boot_count=6, process=99),
            heard(replace(N2, boot_count=7)),
            RefusalReason.ROLLED_BACK,
            True,
        ),
        "boot count is 6, and was 7 before",
    ),
    "two processes": (replace(N2, process=99), heard(N2), RefusalReason.ROLLED_BACK, True, "another process"),
    "a forgotten promise": (
        *(restarted(N2, promised=Ballot(4, 1003)), heard(replace(N2, promised=Ballot(5, 1001)))),
        *(RefusalReason.ROLLED_BACK, True, "lost a promise"),
    ),
}


@for_each(*((case, *values) for case, values in REFUSED.items()))
def test_a_refusal_says_why_and_what_to_do(theirs, known, reason, fatal, words):
    refusal = refusal_of(theirs, known)
    assert (refusal.reason, refusal.fatal) == (reason, fatal)
    assert re.search(words, refusal.message)


def test_a_cluster_that_was_restored_from_another_backup():
    mine = replace(ME, restored_from="cd" * 32)
    for theirs, words in (("ab" * 32, f"was restored from the backup {'ab' * 32}"), ("", "began empty")):
        refusal = check_hello(mine, replace(N2, cluster_id=78, restored_from=theirs), book())
        assert (refusal.reason, refusal.fatal) == (RefusalReason.WRONG_CLUSTER, False)
        assert f"of cluster 4e, {words}; 'n1' at " in refusal.message
        assert f"of cluster 4d, was restored from the backup {'cd' * 32}" in refusal.message
        assert "from the same backup file" in refusal.message
    same = check_hello(mine, replace(N2, cluster_id=78, restored_from="cd" * 32), book())
    assert "--initial-cluster-token" in same.message


def test_only_an_outsider_stops_on_the_word_of_another_cluster():
    """A running server must not stop because a server of another cluster was started at its peer's address."""
    for we_are_formed, they_are_formed in product((False, True), repeat=2):
        fatal = we_are_formed and not they_are_formed
        refusal = refusal_of(replace(N2, cluster_id=78, formed=they_are_formed), book(we_are_formed))
        assert refusal.fatal is fatal
        # The cluster may still have a member of this name, whose directory was wiped.
        assert ("To join the cluster that runs: `paxos-rsm member add n2" in refusal.message) is fatal
        assert ("paxos-rsm member replace" in refusal.message) is fatal


def test_a_restored_server_that_meets_the_old_cluster_is_first_told_to_keep_its_data():
    for backup in ("ab" * 32, ""):
        refusal = refusal_of(replace(N2, cluster_id=78, formed=False, restored_from=backup), book(True))
        assert ("keep this directory" in refusal.message.partition("To join")[0]) is bool(backup)


@pytest.mark.parametrize("formed", [False, True])
def test_an_unknown_server_with_a_configuration_is_accepted_until_its_removal_is_known(formed):
    """We may have been away while every member was replaced. If we refused the new ones, we could never learn that."""
    known, later = book(formed), replace(hello_of(4), formed=True)
    assert check_hello(ME, later, known) is None
    known.hear(later)
    assert known.allows(later.member.incarnation)
    assert not known.is_member(4)
    assert refusal_of(replace(later, process=99), known).reason is RefusalReason.ROLLED_BACK

    known.set_configuration(configuration_of(ME, N2))  # another configuration than the one it knows
    assert known.allows(later.member.incarnation)
    known.set_configuration(configuration_of(ME, later))
    assert known.named(4) == later.member.incarnation

    known.set_configuration(configuration_of(ME, N3))
    assert refusal_of(later, known).reason is RefusalReason.REMOVED
    assert not known.allows(later.member.incarnation)


def test_a_stranger_whose_removal_is_learned_of_is_refused_from_then_on():
    known, stranger = book(formed=True), replace(hello_of(4), formed=True)
    known.hear(stranger)
    known.set_configuration(replace(configuration_of(ME, N2, N3), removed=(stranger.member.incarnation,)))
    assert not known.allows(stranger.member.incarnation)
    assert refusal_of(stranger, known).reason is RefusalReason.REMOVED


def test_the_number_of_accepted_unknown_servers_is_bounded():
    known = book(formed=True)
    for number in range(4, 4 + STRANGERS_MAX):
        stranger = replace(hello_of(number), formed=True)
        assert check_hello(ME, stranger, known) is None
        known.hear(stranger)
    assert refusal_of(replace(hello_of(999), formed=True), known).reason is RefusalReason.NOT_A_MEMBER
    assert check_hello(ME, replace(hello_of(4), formed=True), known) is None


def test_a_hello_that_younger_messages_have_overtaken_is_no_roll_back():
    """There are two streams, so messages may arrive in another order than they were written."""
    known = book()
    known.hear(N2)
    known.hear_frame(N2.member.incarnation, 0, [Accepted(Ballot(5, 1001), (1,))])
    assert check_hello(ME, N2, known) is None
    known.hear(N2)
    assert check_hello(ME, restarted(N2), known) is not None  # the higher promise is still known


def test_the_promise_of_a_stranger_is_not_kept():
    known = book()
    known.hear_frame(12345, 9, [Accepted(Ballot(5, 1001), (1,))])
    assert known.rolled_back(restarted(N2)) is None


def test_a_removed_incarnation_unless_it_is_added_again():
    known = book(formed=True)
    known.set_configuration(configuration_of(ME, N3))
    for formed in (False, True):
        refusal = refusal_of(replace(N2, formed=formed), known)
        assert refusal.reason is RefusalReason.REMOVED
        assert refusal.fatal
        assert "`paxos-rsm member add n2 --peer-urls http://127.0.0.1:1`" in refusal.message
        assert "After `paxos-rsm member replace`, just start the server again" in refusal.message
    known.set_configuration(configuration_of(ME, N2, N3))
    assert check_hello(ME, N2, known) is None
    known.set_configuration(configuration_of(ME, wiped(N2), N3))  # another incarnation takes its place
    assert refusal_of(N2, known).reason is RefusalReason.REMOVED
    assert check_hello(ME, wiped(N2), known) is None


def test_the_configuration_carries_on_who_was_removed():
    """A server that has just started has seen no earlier configuration."""
    known = PeerBook({1, 3})
    known.set_configuration(replace(configuration_of(ME, N3), removed=(N2.member.incarnation,)))
    assert known.is_removed(N2.member.incarnation)
    refusal = refusal_of(replace(N2, formed=True), known)
    assert refusal.reason is RefusalReason.REMOVED
    assert refusal.fatal


def waits_for(joiner):
    """Returns the book of a server whose cluster has ME and N2, and a learner that has not joined yet."""
    known, configuration = PeerBook({1, 2}), configuration_of(ME, N2)
    added = replace(joiner.member, incarnation=0, learner=True)
    known.set_configuration(replace(configuration, members=(*configuration.members, added)))
    return known


def test_any_incarnation_is_accepted_for_a_member_that_has_not_joined():
    joiner = replace(hello_of(4), joining=True)
    known = waits_for(joiner)
    assert known.is_member(4)
    assert known.is_pending(4)
    assert not known.is_pending(2)
    assert not known.is_pending(3)

    for comer in (joiner, wiped(joiner)):
        assert check_hello(ME, comer, known) is None
        known.hear(comer)
        assert known.allows(comer.member.incarnation)
    assert not known.allows(joiner.member.incarnation)  # its directory is lost
    assert not known.allows(0)


def test_a_member_that_has_joined_is_the_one_that_was_named():
    joiner = replace(hello_of(4), joining=True)
    known = waits_for(joiner)
    known.hear(joiner)
    known.set_configuration(configuration_of(ME, N2, joiner))
    assert not known.is_pending(4)
    assert check_hello(ME, joiner, known) is None
    assert known.allows(joiner.member.incarnation)

    refusal = refusal_of(wiped(joiner), known)
    assert refusal.reason is RefusalReason.UNKNOWN_INCARNATION
    assert refusal.fatal
    assert "`paxos-rsm member replace n4`" in refusal.message


def test_a_joiner_is_refused_if_the_configuration_names_another_incarnation_or_none():
    joiner = replace(hello_of(4), joining=True)
    for named, reason in (
        ([wiped(joiner)], RefusalReason.UNKNOWN_INCARNATION),
        ([], RefusalReason.NOT_A_MEMBER),
    ):
        known = waits_for(joiner)
        known.hear(joiner)
        known.set_configuration(configuration_of(ME, N2, *named))
        assert not known.allows(joiner.member.incarnation)
        assert refusal_of(joiner, known).reason is reason


def test_an_old_copy_of_a_directory_that_has_yet_to_join_is_refused():
    joiner = replace(hello_of(4), joining=True, boot_count=3)
    known = waits_for(joiner)
    known.hear(joiner)
    assert refusal_of(replace(joiner, boot_count=2, process=99), known).reason is RefusalReason.ROLLED_BACK


def test_a_server_that_joins_takes_the_formed_ones():
    """The joining server knows the members from its settings, but not their incarnations."""
    known, mine = PeerBook({1, 2, 4}), replace(hello_of(4), joining=True)
    for theirs in (ME, N2, N3):
        assert check_hello(mine, replace(theirs, formed=True), known) is None


def test_long_names_do_not_make_long_messages():
    long = replace(hello_of(4), member=replace(hello_of(4).member, name="n" * 4_096, peer_url="u" * 4_096))
    assert len(refusal_of(long, book(formed=True)).message) < 2_000
    assert len(refusal_of(replace(long, cluster_id=5), book(formed=True)).message) < 2_000


# ---- the book --------------------------------------------------------------------------------------------


def test_the_book_of_a_forming_cluster_keeps_one_incarnation_a_member():
    known = book()
    for incarnation in range(10, 100):
        known.hear(replace(N2, member=replace(N2.member, incarnation=incarnation)))
    assert len(known._heard) == 1


def test_what_was_heard_before_forming_is_kept_for_the_members():
    known = book()
    known.hear(replace(N2, boot_count=5))
    known.set_configuration(configuration_of(ME, N2, N3))
    assert refusal_of(replace(N2, process=99), known).reason is RefusalReason.ROLLED_BACK


def test_after_forming_only_the_configured_incarnations_are_allowed():
    known = book()
    assert known.allows(12345)
    known.set_configuration(configuration_of(ME, N2))
    assert known.allows(N2.member.incarnation)
    assert not known.allows(12345)
    assert known.named(2) == N2.member.incarnation
    assert known.named(3) is None
    assert not known.is_member(3)


# ---- on the wire -----------------------------------------------------------------------------------------


def test_round_trips():
    promised = Ballot(3, 2**63 - 1)
    hello = replace(N2, promised=promised, versions=(1, 2), joining=True, restored_from="ab" * 32, level=7)
    hello = replace(hello, boots=(Boot(2**63 - 1, 5),) * BOOTS_MAX, durable_record=9, heard_records={1001: 4})
    assert hello_from_pb(hello_to_pb(hello)) == hello
    for reason in RefusalReason:
        refusal = Refusal(reason, "go away", True)
        assert refusal_from_pb(refusal_to_pb(refusal)) == refusal


def test_reasons_have_the_numbers_of_the_wire_and_a_later_one_keeps_its_sentence():
    assert {f"REASON_{reason.name}": int(reason) for reason in RefusalReason} == dict(
        pb.Refusal.Reason.items()
    )
    later = pb.Refusal(reason=99, message="too loud", fatal=True)
    assert refusal_from_pb(later) == Refusal(RefusalReason.UNSPECIFIED, "too loud", True)


def test_a_hello_with_invalid_fields_is_malformed():
    for changes in (
        {"cluster_id": 0},
        {"cluster_id": 2**64 - 1},
        {"boot_count": 0},
        {"process": 0},
        {"member": Member(0, 2, "n2", "")},
        {"member": Member(2, 0, "n2", "")},
        {"member": Member(2**63, 2, "n2", "")},
        {"member": Member(2, 2, "n" * 5_000, "")},
        {"member": Member(2, 2, "n2", "", ("x",) * 300)},
        {"member": Member(2, 2, "n2", "", ("x" * 5_000,))},
        {"versions": (1,) * 300},
        {"boots": (Boot(1, 1),) * 300},
        {"promised": Ballot(2**64 - 1, 1)},
        {"promised": Ballot(0, 3)},
    ):
        hello = replace(N2, **changes)
        with pytest.raises(MalformedMessage):
            hello_from_pb(hello_to_pb(hello))


def test_a_hello_without_a_promise_is_malformed():
    message = hello_to_pb(replace(N2, promised=NO_BALLOT))
    hello_from_pb(message)
    message.ClearField("promised")
    with pytest.raises(MalformedMessage):
        hello_from_pb(message)


@pytest.mark.parametrize(("level", "is_refused"), [(LEVEL_MIN, False), (LEVEL_MIN - 1, True)])
def test_a_release_before_the_previous_one_is_refused_and_keeps_running(level, is_refused):
    refusal = check_hello(ME, replace(N2, level=level), book(True))
    assert bool(refusal) is is_refused
    assert refusal is None or (not refusal.fatal and "Stop all members" in refusal.message)
