"""The folder in which ``paxos-rsm dev`` keeps the data of one machine, below the project's working directory."""

import shutil
from pathlib import Path
from typing import Self

DATA_FOLDER = ".paxos-rsm-dev"


class FolderDeleted(Exception):
    """The data folder has disappeared while ``dev`` runs, as after ``git clean``."""


class DevFolder:
    """Names the files in ``.paxos-rsm-dev/MODULE.CLASS``.

    The journal refers to positions in the member's log. Neither is valid alone, so both are deleted together.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.project = path.parents[1]
        self.journal = path / "calls.jsonl"
        self.member = path / "member"
        """The member's data directory."""
        self.state = path / "state.txt"
        """The attributes of the machine, as text for the user."""
        self.stubs = path / "stubs"
        """The last input and output of protoc."""

    @classmethod
    def create(cls, machine_name: str) -> Self:
        """Creates the folder for ``MODULE:CLASS`` unless it exists, and hides it from git."""
        path = Path.cwd() / DATA_FOLDER / machine_name.replace(":", ".")
        path.mkdir(parents=True, exist_ok=True)
        (path.parent / ".gitignore").write_text("*\n", encoding="ascii")
        return cls(path)

    def check_exists(self) -> None:
        if not self.path.is_dir():
            raise FolderDeleted(f"{self.path} was deleted, with the earlier calls. Start again")

    def can_resume(self) -> bool:
        return self.journal.exists() and self.member.exists()

    def delete_calls(self) -> None:
        self.journal.unlink(missing_ok=True)
        shutil.rmtree(self.member, ignore_errors=True)
