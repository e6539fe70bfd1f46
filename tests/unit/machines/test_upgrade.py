"""The rules of a service's upgrade: which code fits, which terms count, and what the leader proposes."""

import random
from pathlib import Path

import pytest

from paxos_rsm.machines.upgrade import (
    FORMAT,
    PAUSES,
    TRANSITIONS,
    Event,
    MemberCode,
    Members,
    Offer,
    PauseStep,
    ServicePhase,
    Standing,
    Switch,
    TermsName,
    WorkEntry,
    counts,
    first_terms,
    next_step,
    next_terms,
    standing_after,
    standing_of_snapshot,
)

OLD, NEW, OTHER = (MemberCode(1, 1, program) for program in (b"old", b"new", b"other"))
TERMS = TermsName(1, 0, FORMAT, b"old")
NEW_TERMS = TermsName(1, 1, FORMAT, b"new")
OF_0_12 = TermsName(1, format=2)
CODES = {"o": OLD, "n": NEW, "N": OTHER, "s": OLD, "S": NEW}
"""Old code, and two kinds of new code. A member with `s` or `S` is stopping, and one with `-` is down."""


def members(letters):
    """Three voters, and a learner if there is a fourth letter."""
    codes = {node: CODES[letter] for node, letter in enumerate(letters) if letter != "-"}
    stopping = {node for node, letter in enumerate(letters) if letter in "sS"}
    return Members(codes, frozenset(range(len(letters))), frozenset(range(3)), stopping, 2, TERMS)


@pytest.mark.parametrize(
    ("code", "terms", "fits"),
    [
        (OLD, TERMS, True),
        (NEW, TERMS, False),
        (NEW, OF_0_12, True),
        (MemberCode(1, 2, b"changed"), OF_0_12, False),
        (MemberCode(1, 2, b"new"), NEW_TERMS, True),
        (MemberCode(2, 2, b"raised"), TERMS, False),
        (MemberCode(2, 1, b"promised"), TERMS, True),
        (MemberCode(2, 1, b"promised"), TermsName(2, 0, FORMAT, b"another"), False),
    ],
)
def test_code_fits_its_own_program_and_the_versions_that_it_promises(code, terms, fits):
    assert code.fits(terms) is fits


@pytest.mark.parametrize(
    ("phase", "current", "offered", "lowest_version", "does_count"),
    [
        (ServicePhase.STARTING, TermsName(), TERMS, 0, True),
        (ServicePhase.SERVING, TERMS, NEW_TERMS, 1, False),
        (ServicePhase.PAUSED, TERMS, NEW_TERMS, 1, True),
        (ServicePhase.PREPARED, TERMS, NEW_TERMS, 1, True),
        (ServicePhase.PAUSED, NEW_TERMS, NEW_TERMS, 1, False),
        (ServicePhase.PAUSED, NEW_TERMS, TERMS, 1, False),
        (ServicePhase.PAUSED, NEW_TERMS, TERMS._replace(serial=2), 1, True),
        (ServicePhase.PAUSED, TERMS, NEW_TERMS._replace(serial=2), 1, False),
        (ServicePhase.SERVING, OF_0_12, NEW_TERMS, 1, True),
        (ServicePhase.SERVING, TERMS, TermsName(2, 0, FORMAT, b"gate"), 2, True),
        (ServicePhase.SERVING, TERMS, TermsName(2, 0, FORMAT, b"gate"), 1, False),
        (ServicePhase.SERVING, TERMS, TermsName(2, format=2), 2, False),
    ],
)
def test_another_program_begins_only_in_a_pause_and_in_order(
    phase, current, offered, lowest_version, does_count
):
    assert counts(Offer(offered, lowest_version), Standing(phase, current), cluster_version=1) is does_count


@pytest.mark.parametrize(
    ("conversion", "phase"), [(b"same", ServicePhase.SERVING), (b"other", ServicePhase.BLOCKED)]
)
def test_new_terms_block_a_member_that_has_converted_the_state_differently(conversion, phase):
    offer = Offer(NEW_TERMS._replace(conversion=b"same"), 1)
    assert standing_after(Standing(ServicePhase.PREPARED, TERMS, conversion), offer, NEW, 1).phase is phase


@pytest.mark.parametrize("seed", range(20))
def test_in_any_log_all_members_have_the_same_terms_and_only_one_program_works(seed):
    rng = random.Random(seed)
    names = [TermsName(1, serial, FORMAT, code.program) for serial in range(6) for code in (OLD, NEW, OTHER)]
    standings = dict.fromkeys((OLD, NEW, OTHER), Standing())
    workers = set()
    for _ in range(400):
        current = next(iter(standings.values())).terms
        switch = Switch(rng.choice([Event.PAUSE, Event.RESUME]), rng.choice([current, rng.choice(names)]))
        entry = rng.choice([WorkEntry(), switch, Offer(rng.choice(names), 1)])
        standings = {code: standing_after(each, entry, code, 1) for code, each in standings.items()}
        following = [each for each in standings.values() if each.phase is not ServicePhase.BLOCKED]
        [(terms, is_paused)] = {(each.terms, each.phase in PAUSES) for each in following}
        if entry == WorkEntry() and terms.version and not is_paused:
            [worker] = [code for code, each in standings.items() if each.phase is not ServicePhase.BLOCKED]
            assert worker.program == terms.program
            workers.add(worker)
        for code, each in standings.items():
            if each.phase is ServicePhase.BLOCKED:
                standings[code] = standing_of_snapshot(terms, code, is_paused=is_paused)
    assert workers


def test_the_first_terms_name_the_leaders_program():
    assert first_terms(OLD) == TERMS


@pytest.mark.parametrize(
    ("current", "others", "newest_format", "offered"),
    [
        (TERMS, [NEW, NEW], FORMAT, NEW_TERMS),
        (TERMS, [NEW, OTHER], FORMAT, None),
        (NEW_TERMS, [NEW, NEW], FORMAT, None),
        (OF_0_12, [NEW, NEW], FORMAT, NEW_TERMS),
        (OF_0_12, [NEW, MemberCode(1, 1)], 2, None),
        (OF_0_12, [NEW, OTHER], FORMAT, TermsName(1, 1, FORMAT)),
        (OF_0_12, [NEW, MemberCode(1, 2, b"changed")], FORMAT, None),
        (TermsName(1, 1, FORMAT), [NEW, OTHER], FORMAT, None),
    ],
)
def test_terms_are_offered_only_if_all_members_could_follow_them(current, others, newest_format, offered):
    assert next_terms(Standing(ServicePhase.PAUSED, current), NEW, others, newest_format) == offered


@pytest.mark.parametrize(
    ("letters", "is_paused", "may_pause", "step"),
    [
        ("ooo", False, True, None),
        ("oon", False, True, PauseStep.PAUSE),
        ("non", False, True, PauseStep.PAUSE),
        ("ooon", False, True, PauseStep.PAUSE),
        ("nnn", False, False, PauseStep.PAUSE),
        ("oon", False, False, None),
        ("o-n", False, True, None),
        ("oon-", False, True, None),
        ("noo", False, False, PauseStep.HAND_OVER),
        ("nn-", False, True, None),
        ("o-n", True, True, None),
        ("oo-", True, True, PauseStep.RESUME),
        ("oon", True, False, PauseStep.RESUME),
        ("nno", True, False, PauseStep.RESUME),
        ("nn-", True, False, None),
        ("nnno", True, False, None),
        # New members that disagree get no pause.
        ("onN", False, True, None),
        ("onN", True, True, PauseStep.RESUME),
        # A stop gets one if the others could not go on.
        ("oos", False, True, None),
        ("oss", False, False, PauseStep.PAUSE),
        ("os-", False, False, PauseStep.PAUSE),
        ("snn", False, False, PauseStep.PAUSE),
        ("oS-", False, False, PauseStep.PAUSE),
        ("ooos", False, True, None),
        ("oss", True, True, None),
        ("o--", True, True, None),
        ("oos", True, True, PauseStep.RESUME),
    ],
)
def test_the_step_of_the_first_member_as_the_leader(letters, is_paused, may_pause, step):
    assert next_step(members(letters), 0, is_paused=is_paused, may_pause=may_pause, can_begin=False) is step


@pytest.mark.parametrize(
    ("letters", "is_paused", "step"),
    [("nnn", True, PauseStep.BEGIN), ("nnn", False, PauseStep.PAUSE), ("nSS", True, None)],
)
def test_new_terms_begin_even_without_time_but_only_in_a_pause_and_not_in_a_stop(letters, is_paused, step):
    assert next_step(members(letters), 0, is_paused=is_paused, may_pause=False, can_begin=True) is step


def test_the_protocol_page_quotes_the_table():
    page = (Path(__file__).parents[3] / "docs/internals/protocol.md").read_text()
    table = page[page.index("| Phase | `WORK`") :].partition("\n\n")[0]
    header, _, *rows = [[cell.strip(" `") for cell in line.split("|")[1:-1]] for line in table.splitlines()]
    quoted = {
        ServicePhase[phase]: {
            Event[event]: ServicePhase[cell] for event, cell in zip(header[1:], cells, strict=True) if cell
        }
        for phase, *cells in rows
    }
    assert quoted == TRANSITIONS
