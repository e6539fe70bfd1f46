"""The files that the pages in docs/services give their reader, who builds the bank in one folder."""

import re
from typing import NamedTuple

from tests.manual import BLOCK, ROOT
from tests.support.protos import generate

PAGES = ("write", "state", "test", "call", "secure", "change", "background-work", "streams")
APPENDED = re.compile(r"(?:to|at) the end of `(\S+)`:\n\n\Z")


class Step(NamedTuple):
    """A block of a page."""

    language: str
    text: str
    saved_as: str
    appended_to: str

    @property
    def is_edit(self):
        return self.language == "diff" or bool(self.saved_as or self.appended_to)


def text_of(page):
    return (ROOT / f"docs/services/{page}.md").read_text("utf-8")


def steps(page, begin="", end=""):
    """Returns the blocks of a page, or those between two of its texts."""
    text = text_of(page)
    text = text[text.index(begin) : text.index(end) if end else None]
    found = []
    for match in BLOCK.finditer(text):
        appended = APPENDED.search(text, 0, match.start())
        found.append(Step(match["language"], match["text"], match["file"], appended and appended[1]))
    return found


def replace(file, text):
    """Saves in one step, as an editor does, because ``paxos-rsm dev`` may be watching."""
    saving = file.with_name(".saving")
    saving.write_text(text)
    saving.replace(file)


def edit(folder, step):
    if step.saved_as:
        replace(folder / step.saved_as, step.text)
    elif step.appended_to:
        file = folder / step.appended_to
        gap = "\n\n" if step.text.startswith(("def ", "@")) else "\n"
        replace(file, file.read_text() + gap + step.text)
    else:
        lines = step.text.splitlines(keepends=True)
        old = "".join(line[1:] for line in lines if line[0] in " -")
        new = "".join(line[1:] for line in lines if line[0] in " +")
        files = [folder / name for name in ("bank.proto", "bank.py", "test_bank.py")]
        places = [file for file in files if file.exists() for _ in range(file.read_text().count(old))]
        assert len(places) == 1, f"this diff must fit one place, and fits {places}:\n{step.text}"
        replace(places[0], places[0].read_text().replace(old, new))


def write_bank(folder, last_page):
    """Writes the reader's files as they are after a page, and generates the modules."""
    folder.mkdir(exist_ok=True)
    for page in PAGES[: PAGES.index(last_page) + 1]:
        for step in steps(page):
            if step.is_edit:
                edit(folder, step)
    generate(folder)
