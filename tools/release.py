"""Makes the commit and the tag of a release in the current directory. `make release` runs this. Nothing is pushed."""

import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

VERSION_FILE, CHANGELOG = Path("paxos_rsm/_version.py"), Path("CHANGELOG.md")
EXAMPLE_PAGES = Path("docs/build/testing.md"), Path("docs/integrate/kubernetes.md")
"""Pages whose examples show the current version. They must not mention it for any other reason."""
LAST_RELEASE = re.compile(r'^RELEASE = "(.*)"$', re.MULTILINE)
UNRELEASED = "## [Unreleased]\n"


def git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True)
    if done.returncode != 0:
        sys.exit(f"`git {arguments[0]}` has failed; see `git status` before you try again")
    return done.stdout


def numbers(version: str) -> list[int]:
    return [int(each) for each in version.split(".")]


def release(version: str) -> None:
    source, changelog = VERSION_FILE.read_text(encoding="utf-8"), CHANGELOG.read_text(encoding="utf-8")
    (last,) = LAST_RELEASE.findall(source)
    if not re.fullmatch(r"(0|[1-9][0-9]*)(\.(0|[1-9][0-9]*)){2}", version) or numbers(version) <= numbers(
        last
    ):
        sys.exit(f"name a version above {last}, with three numbers: make release VERSION=X.Y.Z")
    if git("tag", "--list", f"v{version}"):
        sys.exit(f"the tag v{version} exists; choose another version")
    if git("status", "--porcelain"):
        sys.exit("there are uncommitted files; commit or remove them first")
    if not f"\n{changelog.partition(UNRELEASED)[2]}".partition("\n## ")[0].strip():
        sys.exit(f"{CHANGELOG} has nothing under {UNRELEASED.strip()}; write down what has changed")
    heading = f"{UNRELEASED}\n## [{version}] - {datetime.now(UTC):%Y-%m-%d}\n"
    CHANGELOG.write_text(changelog.replace(UNRELEASED, heading, 1), encoding="utf-8")
    VERSION_FILE.write_text(LAST_RELEASE.sub(f'RELEASE = "{version}"', source), encoding="utf-8")
    last_alone = re.compile(rf"(?<![\d.]){re.escape(last)}(?!\.?\d)")  # not a part of an IP address
    for page in EXAMPLE_PAGES:
        page.write_text(last_alone.sub(version, page.read_text(encoding="utf-8")), encoding="utf-8")
    git("commit", "--all", "--message", f"Release {version}")
    git("tag", "--annotate", f"v{version}", "--message", f"Release {version}")


if __name__ == "__main__":
    release("".join(sys.argv[1:]).removeprefix("v"))
