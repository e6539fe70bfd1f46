"""Runs the release checks that have not passed for this tree, or the nightly parts::

    make release-checks                          # all that are left
    make release-checks PARTS='docs slow/lab'    # only these parts or pieces
    make nightly PARTS=sim SEED=4711             # with the seed of an earlier run

The exit status is 0 if all chosen pieces have passed, 1 if one has failed, and otherwise 4.
"""

import argparse
import secrets
import signal
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from textwrap import indent

from tools.checks import catalogue, runner
from tools.checks.piece import Piece
from tools.checks.record import NightlyHistory, Outcome, Record, Result, outcome_of
from tools.checks.tree import RECORD, Tree, git, has_changes
from tools.pythons import faster_python

SEEDS_MAX = 1_000_000_000
NOT_ALL_RAN = 4
INTERRUPTED = 130


def release_checks(words: Sequence[str], seed: int, lock: int) -> int:
    tree, record = Tree(), Record()
    pieces = catalogue.release_pieces(tree)
    chosen = choose(pieces, words)
    record.release = {each.name: record.release[each.name] for each in pieces if each.name in record.release}
    outcomes = record.outcomes(chosen, tree)
    left = [each for each in chosen if outcomes[each.name] is not Outcome.PASSED]
    # Only a pass frees a piece for a new seed. Otherwise, another run could hide the bug that this seed has found.
    kept = {name: each.seed for name, each in record.release.items() if each.outcome is not Outcome.PASSED}
    print(f"{len(chosen) - len(left)} of {len(chosen)} pieces have passed for this tree; {len(left)} to run")

    def keep(piece: Piece, result: Result, remark: str) -> None:
        record.add(piece, result)
        print_result(piece, result, remark)

    run(left, {each.name: kept.get(each.name, seed) for each in left}, "release", lock, keep)
    tree = Tree()
    outcomes = record.outcomes(catalogue.release_pieces(tree), tree)
    named = {name: each for name, each in outcomes.items() if not words or is_named(name, words)}
    if not words:
        print_nightly_history(catalogue.nightly_pieces(tree), record)
    print_table(named, record.release)
    if blocking := sum(each is not Outcome.PASSED for each in outcomes.values()):
        print(f"\n`make release` will refuse: {blocking} of {len(outcomes)} pieces have not passed.")
    else:
        print(f"\nAll {len(outcomes)} pieces have passed for this tree. {RECORD} has the results.")
    return exit_status(list(named.values()))


def nightly(words: Sequence[str], seed: int, lock: int) -> int:
    record, results = Record(), dict[str, Result]()
    pieces = catalogue.nightly_pieces(Tree())
    chosen = choose(pieces, words)
    commit = git("rev-parse", "--short=8", "HEAD").strip() + " with uncommitted changes" * has_changes()
    when = f"{datetime.now(UTC):%Y-%m-%d}, on {commit}"

    def keep(piece: Piece, result: Result, remark: str) -> None:
        results[piece.name] = result
        print_result(piece, result, remark)
        tree, part = Tree(), [each for each in pieces if each.part == piece.part]
        if all(outcome_of(results.get(each.name), each, tree) is Outcome.PASSED for each in part):
            record.nightly[piece.part] = NightlyHistory(when)
            record.save()
        elif result.outcome is Outcome.FAILED:
            passed = record.nightly.get(piece.part, NightlyHistory()).passed
            record.nightly[piece.part] = NightlyHistory(passed, f"{when}, with SEED={seed}")
            record.save()

    run(chosen, {each.name: seed for each in chosen}, "nightly", lock, keep)
    outcomes = {each.name: results[each.name].outcome for each in chosen}
    print_table(outcomes, results)
    print(f"\nSEED={seed}. Each part that has passed or failed is noted in {RECORD}.")
    return exit_status(list(outcomes.values()))


def is_named(piece: str, words: Sequence[str]) -> bool:
    return piece in words or piece.partition("/")[0] in words


def choose(pieces: Sequence[Piece], words: Sequence[str]) -> list[Piece]:
    for word in words:
        if not any(is_named(each.name, [word]) for each in pieces):
            names = [each.name for each in pieces if each.part == word.partition("/")[0]]
            names = names or list(dict.fromkeys(each.part for each in pieces))
            print(f"there is no part or piece {word!r}; choose from: {' '.join(names)}", file=sys.stderr)
            sys.exit(2)
    return [each for each in pieces if not words or is_named(each.name, words)]


def run(
    pieces: Sequence[Piece], seeds: Mapping[str, int], kind: str, lock: int, report: runner.Report
) -> None:
    if not pieces:
        return
    if faster := faster_python():
        print(f"{faster} is faster than this Python. To use it: make distclean; make setup PYTHON={faster}")
    catalogue.check_machine()
    print(f"The output of each piece goes to {runner.LOGS / kind}.\n")
    began = time.monotonic()
    runner.run(pieces, seeds, runner.LOGS / kind, lock, report)
    print(f"\nThis run took {(time.monotonic() - began) / 60:.1f} minutes.")


def exit_status(outcomes: Sequence[Outcome]) -> int:
    return 1 if Outcome.FAILED in outcomes else NOT_ALL_RAN if set(outcomes) - {Outcome.PASSED} else 0


def print_result(piece: Piece, result: Result, remark: str) -> None:
    if result.outcome is Outcome.UNFINISHED:
        print(f"{'started':<11}{piece.name:<28}seed {result.seed}")
    else:
        print(f"{result.outcome:<11}{piece.name:<28}{result.seconds} s")
    if remark:
        print(indent(remark, "    "))


def print_table(outcomes: Mapping[str, Outcome], results: Mapping[str, Result]) -> None:
    print(f"\n{'part':<12}{'passed':>8}{'minutes':>9}{'CPU':>7}  other pieces")
    for part, count in Counter(name.partition("/")[0] for name in outcomes).items():
        names = [name for name in outcomes if is_named(name, [part])]
        others = [f"{name} ({outcomes[name]})" for name in names if outcomes[name] is not Outcome.PASSED]
        ran = [results[name] for name in names if name in results]
        minutes, cpu = sum(each.seconds for each in ran) / 60, sum(each.cpu_seconds for each in ran) / 60
        passed = f"{count - len(others)}/{count}"
        print(f"{part:<12}{passed:>8}{minutes:>9.1f}{cpu:>7.1f}  {', '.join(others)}".rstrip())


def print_nightly_history(pieces: Sequence[Piece], record: Record) -> None:
    print("\nLast passes of `make nightly`, which a release does not require:")
    for part in dict.fromkeys(each.part for each in pieces):
        last = record.nightly.get(part, NightlyHistory())
        print(f"  {part:<12}{last.passed or 'none recorded'}{last.failed and f'; FAILED {last.failed}'}")


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tools.checks", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("kind", choices=("release", "nightly"))
    parser.add_argument("parts", nargs="*", metavar="PART", help="only these parts or pieces")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(SEEDS_MAX), help="default: a new one")
    given = parser.parse_args()
    words = " ".join(given.parts).replace(",", " ").split()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    try:
        return (release_checks if given.kind == "release" else nightly)(
            words, given.seed, runner.lock_clone()
        )
    except KeyboardInterrupt:
        print("\nInterrupted." + " `make release-checks` continues from here." * (given.kind == "release"))
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
