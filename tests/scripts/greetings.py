"""Tests the Hello that opens every stream between servers (rule 9)."""

from dataclasses import replace

from paxos_rsm.slot_log.transport.handshake import Hello, PeerBook, check_hello
from tests.scripts.words import ballot_words


class Greetings:
    """The Hellos that each host has accepted from others."""

    def __init__(self, cluster):
        self._cluster = cluster
        self._books = {}
        self._processes = 0

    def _hello(self, incarnation, member, boots, promised):
        configuration = self._cluster.configuration
        person = next(m for m in configuration.members if m.member_id == 100 + member)
        formed = self._cluster.node(incarnation).configuration is not None
        person = replace(person, incarnation=incarnation)
        return Hello(configuration.cluster_id, person, boots, promised, formed, process=self._processes)

    def greet(self, incarnation, member, to, boots, promised):
        """``incarnation`` sends a Hello to ``to`` as ``member``."""
        self._processes += 1  # every Hello of a script comes from a new process
        cluster, mine = self._cluster, self._cluster.node(to)
        book = self._books.setdefault(to, PeerBook({m.member_id for m in cluster.configuration.members}))
        if mine.configuration is not None and not book.formed:
            book.set_configuration(mine.configuration)
        theirs = self._hello(incarnation, member, boots, promised)
        cluster.say(
            f"{incarnation} -> {to} Hello, I am n{member}, incarnation {incarnation}, started {boots} times, "
            f"promised {ballot_words(promised)}"
        )
        refusal = check_hello(self._hello(to, to, 1, mine.acceptor.promised), theirs, book)
        if refusal is None:
            book.hear(theirs)
            cluster.say(f"  {to} will speak with it")
        else:
            cluster.say(f"  {to} refuses: {refusal.message}")
            cluster.say(f"  {incarnation} {'must stop' if refusal.fatal else 'may ask again'}")
