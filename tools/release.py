"""Makes the commit and the tag of a release, if its checks have passed. `make release` runs this. Nothing is pushed."""

import os
import re
import sys
from datetime import UTC, datetime
from pathlib import Path

from tools.checks.catalogue import release_pieces
from tools.checks.record import Outcome, Record
from tools.checks.tree import RECORD, Tree, git, has_changes

VERSION_FILE, CHANGELOG = Path("paxos_rsm/_version.py"), Path("CHANGELOG.md")
EXAMPLE_PAGES = (Path("docs/operate/kubernetes-and-patroni.md"),)
"""Pages whose examples show the current version. They must not mention it for any other reason."""
LAST_RELEASE = re.compile(r'^RELEASE = "(.*)"$', re.MULTILINE)
UNRELEASED = "## [Unreleased]\n"
NEXT_WAIVER = re.compile(r"[;\n]\s*(?=[\w./-]+\s*:|$)")
WAIVE_USAGE = "WAIVE='PIECE: reason; PIECE: reason'"


def numbers(version: str) -> list[int]:
    return [int(each) for each in version.split(".")]


def unreleased_changes(changelog: str) -> str:
    return f"\n{changelog.partition(UNRELEASED)[2]}".partition("\n## ")[0].strip()


def waivers_of(text: str) -> dict[str, str]:
    """Returns the reason for each waived piece."""
    waivers = {}
    for each in filter(str.strip, NEXT_WAIVER.split(text)):
        piece, _, reason = each.partition(":")
        if not reason.strip():
            sys.exit(f"the waiver {each.strip()!r} has no reason; write {WAIVE_USAGE}")
        if piece.strip() in waivers:
            sys.exit(f"{piece.strip()} is waived twice; give it one reason")
        waivers[piece.strip()] = " ".join(reason.split())
    return waivers


def summary_of_checks(waivers: dict[str, str]) -> str:
    """Returns the text for the commit and the tag. Ends the program unless each piece has passed or is waived."""
    tree = Tree()
    outcomes = Record().outcomes(release_pieces(tree), tree)
    open_pieces = {name: each for name, each in outcomes.items() if each is not Outcome.PASSED}
    listed = "".join(f"\n  {name}: {each}" for name, each in open_pieces.items() if name not in waivers)
    for name in waivers.keys() - open_pieces.keys():
        why = (
            "it has passed"
            if name in outcomes
            else "there is no such piece, and a whole part cannot be waived"
        )
        sys.exit(f"cannot waive {name}: {why}" + (listed and f". These have not passed:{listed}"))
    if listed:
        sys.exit(
            f"these checks have not passed for this tree:{listed}\n"
            f"Run `make release-checks`. To release without a piece, add {WAIVE_USAGE}."
        )
    waived = "".join(f"\nWaived: {name} ({outcomes[name]}): {reason}" for name, reason in waivers.items())
    return f"{len(outcomes) - len(waivers)} of {len(outcomes)} release checks have passed.{waived}"


def release(version: str, waivers: dict[str, str]) -> None:
    source, changelog = VERSION_FILE.read_text(encoding="utf-8"), CHANGELOG.read_text(encoding="utf-8")
    (last,) = LAST_RELEASE.findall(source)
    if f"v{version}" in git("tag", "--list").split():
        sys.exit(
            f"the tag v{version} exists; choose another version. If that release was interrupted and is not pushed, "
            "delete its tag, its commit and its folder in tests/compatibility/, and try again"
        )
    if not re.fullmatch(r"(0|[1-9][0-9]*)(\.(0|[1-9][0-9]*)){2}", version) or numbers(version) <= numbers(
        last
    ):
        sys.exit(f"name a version above {last}, with three numbers: make release VERSION=X.Y.Z")
    if has_changes():
        sys.exit("there are uncommitted files; commit or remove them first")
    if not unreleased_changes(changelog):
        sys.exit(f"{CHANGELOG} has nothing under {UNRELEASED.strip()}; write down what has changed")
    message = f"Release {version}\n\n{summary_of_checks(waivers)}"
    heading = f"{UNRELEASED}\n## [{version}] - {datetime.now(UTC):%Y-%m-%d}\n"
    CHANGELOG.write_text(changelog.replace(UNRELEASED, heading, 1), encoding="utf-8")
    VERSION_FILE.write_text(LAST_RELEASE.sub(f'RELEASE = "{version}"', source), encoding="utf-8")
    last_alone = re.compile(rf"(?<![\d.]){re.escape(last)}(?!\.?\d)")  # not a part of an IP address
    for page in EXAMPLE_PAGES:
        page.write_text(last_alone.sub(version, page.read_text(encoding="utf-8")), encoding="utf-8")
    if Path(RECORD).exists():
        git("add", RECORD)
    git("commit", "--all", "--message", message)
    git("tag", "--annotate", f"v{version}", "--message", message)


if __name__ == "__main__":
    release("".join(sys.argv[1:]).removeprefix("v"), waivers_of(os.environ.get("WAIVE", "")))
