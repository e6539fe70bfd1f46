"""The smallest scope is safe, and the search notices bugs and new fields."""

import subprocess
import sys
from operator import attrgetter

import pytest

from paxos_rsm.paxos.types import Batch, Noop
from tests.campaigns.exhaustive.fingerprint import UnknownField, fingerprint
from tests.campaigns.exhaustive.member import Decided, ExploredMember
from tests.campaigns.exhaustive.scopes import SCOPES
from tests.campaigns.exhaustive.search import Search
from tests.manual import ROOT

pytestmark = pytest.mark.timeout(0)  # A search takes the same course in every run.


@pytest.mark.slow
def test_every_interleaving_of_two_elections_and_two_commands_is_safe():
    search = Search(SCOPES["votes"]).run()

    entries = {claim.entry for claim in search.claims if type(claim) is Decided and claim.slot == 3}
    assert Noop() in entries
    assert len([entry for entry in entries if type(entry) is Batch]) >= 2, "each candidate can win the slot"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scope", "bug", "rule"),
    [
        ("votes", "watermark-trusted-across-ballots", "rule 1"),
        ("read", "read-before-entry-of-own-ballot", "rule 8"),
    ],
)
def test_a_planted_bug_gives_a_counterexample(scope, bug, rule):
    command = sys.executable, "-m", "tests.campaigns.exhaustive", scope, "--bug", bug
    searched = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert searched.returncode == 1
    assert rule in searched.stderr
    assert "n2: elect" in searched.stderr


@pytest.mark.parametrize("part", ["node", "node.log", "node.acceptor", "node.election"])
def test_the_fingerprint_refuses_an_unknown_field(part):
    member = ExploredMember(1)
    fingerprint(member.node)
    attrgetter(part)(member).novelty = 0
    with pytest.raises(UnknownField, match="novelty"):
        fingerprint(member.node)
