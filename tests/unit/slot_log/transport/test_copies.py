"""Real data directories and their copies, as a peer judges their Hellos (rule 9)."""

from dataclasses import replace
from itertools import count
from random import Random

import pytest

from paxos_rsm.errors import RefusedByCluster
from paxos_rsm.paxos.settings import Settings
from paxos_rsm.slot_log.codec.boots import BOOTS_MAX
from paxos_rsm.slot_log.datadir.identity import read_identity, write_identity
from paxos_rsm.slot_log.replica.driver.founding import recovered_node
from paxos_rsm.slot_log.transport.handshake import PeerBook, RefusalReason, check_hello
from paxos_rsm.testing.engine.memory import CrashMode, MemoryFiles
from tests.unit.slot_log.datadir.helpers import PATH, accepted, opened
from tests.unit.slot_log.transport.helpers import hello_of

PEER, MEMBER = hello_of(1), hello_of(2)
SEEDS = count()


class Machine:
    """The machine of a member. It runs at once."""

    def __init__(self, files=None):
        self.files = files or MemoryFiles()
        self.start()

    def start(self):
        """Restarts the server on the same disk."""
        self.files.kill()
        self.directory = opened(self.files, draw_bits=Random(next(SEEDS)).getrandbits)

    def start_an_older_version(self):
        self.start()
        self.directory.identity = replace(self.directory.identity, boots=())
        write_identity(self.files, PATH, self.directory.identity)

    def vote(self, slot, book=None):
        """Writes a durable vote. With ``book``, the peer counts it."""
        self.directory.log.append([accepted(slot)])
        self.directory.log.sync()
        if book is not None:
            book.hear_frame(MEMBER.member.incarnation, self.directory.log.durable_record, ())

    def greet(self, book, is_connected=False):
        """Returns the reason for which the peer refuses this process, or None."""
        identity = self.directory.identity
        hello = replace(MEMBER, boot_count=identity.boot_count, process=next(SEEDS))
        if identity.boots:
            record = self.directory.log.durable_record
            hello = replace(
                hello, process=identity.boots[-1].process, boots=identity.boots, durable_record=record
            )
        refusal = check_hello(PEER, hello, book, is_connected=is_connected)
        if refusal is None:
            book.hear(hello)
        return refusal and refusal.reason


@pytest.fixture
def book():
    """The peer's record of what it has heard from each member."""
    return PeerBook({1, 2})


@pytest.fixture
def real(book):
    """The genuine member, which the peer has accepted and whose first vote it has counted."""
    machine = Machine()
    assert machine.greet(book) is None
    machine.vote(1, book)
    return machine


def test_a_member_that_lost_only_unsynced_votes_is_accepted(real, book):
    real.directory.log.append([accepted(2)])
    book.hear_frame(MEMBER.member.incarnation, real.directory.log.durable_record, ())
    real.files.crash(Random(1), CrashMode.DROP)
    real.start()
    assert real.greet(book) is None


@pytest.mark.slow
def test_a_copy_of_a_running_machine_is_refused_if_it_lacks_one_counted_vote(real, book):
    snapshot = real.files.clone()
    real.vote(2, book)
    copy = Machine(snapshot)
    for _ in range(BOOTS_MAX + 2):
        assert copy.greet(book) is RefusalReason.ROLLED_BACK
        copy.directory.close()  # appends a mark, which must not pass for the vote
        copy.start()
    real.start()
    assert real.greet(book) is None


def test_other_votes_do_not_make_up_for_the_lost_ones(real, book):
    snapshot = real.files.clone()
    real.vote(2, book)
    copy = Machine(snapshot)
    for slot in range(3, 9):
        copy.vote(slot)
    assert copy.greet(book) is RefusalReason.ROLLED_BACK
    copy.start()
    assert copy.greet(book) is RefusalReason.ROLLED_BACK


def test_a_clone_is_refused_although_the_member_has_not_voted_since(real, book):
    image = real.files.clone()
    real.start()
    assert real.greet(book) is None
    clone = Machine(image)
    for _ in range(3):
        assert clone.greet(book) is RefusalReason.ROLLED_BACK
        clone.start()


def test_a_complete_copy_is_accepted_once_the_member_has_gone(real, book):
    moved = Machine(real.files.clone())
    assert moved.greet(book, is_connected=True) is RefusalReason.IN_USE
    assert moved.greet(book) is None


@pytest.mark.slow
def test_a_member_is_accepted_after_more_crashes_than_its_list_holds(real, book):
    for _ in range(BOOTS_MAX + 2):
        real.start()
    assert len(read_identity(real.files, PATH).boots) == BOOTS_MAX
    assert real.greet(book) is None


@pytest.mark.parametrize("is_heard", [False, True])
def test_a_downgrade_in_between_neither_refuses_the_member_nor_admits_a_copy(real, book, is_heard):
    snapshot = real.files.clone()
    real.vote(2, book)
    real.start_an_older_version()
    if is_heard:
        assert real.greet(book) is None
    copy = Machine(snapshot)
    copy.start_an_older_version()
    copy.start()
    assert copy.greet(book) is RefusalReason.ROLLED_BACK

    real.start()
    assert real.greet(book) is None


def test_a_refused_directory_never_makes_a_node_again(real):
    real.directory.mark_refused("it is a copy")
    real.files.crash(Random(1), CrashMode.DROP)
    for _ in range(2):
        real.start()
        with pytest.raises(RefusedByCluster, match=f"{PATH} before: it is a copy"):
            recovered_node(real.directory, None, Settings(), Random(1))
