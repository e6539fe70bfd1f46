"""The model of a journal's terms: which program executes a line, and on which state new terms begin."""

import asyncio
from collections import defaultdict

from paxos_rsm.machines.pausing import logged_terms_of
from paxos_rsm.machines.upgrade import TermsName


class TermsModel:
    """Judges by the members' classes and states, and not by what they announce or report."""

    def __init__(self, journal):
        self._journal = journal
        self.latest = TermsName()
        """The latest terms that have begun on any member."""
        self.latest_class = None
        self.have_changed = asyncio.Event()
        self._services = defaultdict(list)
        """The state machine of every start, by member. That of an ended process keeps its last state."""
        self._seen = {}
        """The terms that each of them had last, by its id."""
        self._executors = {}
        """The first state machine to execute each line."""

    def started(self, member, service):
        self._services[member].append(service)

    def executes(self, service, index):
        self.look_at(service)
        if service.has_gate:
            return  # it has promised the results of the earlier program
        first_class, first_stamp = self._executors.setdefault(index, (type(service), service.stamp))
        require, detail = self._journal.require, f"line {index}"
        require(type(service) is first_class, "no slot meets two programs", detail)
        require(service.stamp == first_stamp, "no slot meets two conversions", detail)

    def look_at(self, service):
        terms = logged_terms_of(service).name
        self._journal.require(terms >= self._seen.get(id(service), terms), "terms never return", terms[:2])
        self._seen[id(service)] = terms
        if terms > self.latest:
            if self.latest.version and not service.has_gate:
                self._check_beginning(service)
            self.latest, self.latest_class = terms, type(service)
            self.have_changed.set()

    def _check_beginning(self, first):
        """No line has been executed under the new terms, so the journal is the state with which they begin."""
        require, count = self._journal.require, len(self._journal.lines)
        for member, services in self._services.items():
            holders = [each for each in services if type(each) is type(first) and len(each.lines) >= count]
            require(holders, "terms begin only when every member has their program and state", member)
            require(first.stamp in {each.stamp for each in holders}, "terms begin on one conversion", member)
