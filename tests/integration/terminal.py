"""Types lines of the manual into a shell, in a folder with an empty home."""

import contextlib
import os
import re
import signal
import subprocess
import sys
from itertools import count
from pathlib import Path

OTHER_MACHINE = re.compile(r"\b(?!127\.)\d+(\.\d+){3}\b")


class Terminal:
    def __init__(self, folder, **settings):
        self.folder = folder
        (folder / "home").mkdir()
        inherited = {
            name: text for name, text in os.environ.items() if not name.startswith(("PAXOS_RSM", "PYTHON"))
        }
        self.environment = inherited | {
            "HOME": str(folder / "home"),
            # Otherwise an inner pytest deletes the folders of earlier runs, which can take minutes.
            "PYTEST_DEBUG_TEMPROOT": str(folder),
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            **{f"PAXOS_RSM_{name.upper()}": text for name, text in settings.items()},
        }
        self._numbers = count()
        self._started = []

    def start(self, line):
        """Starts a line. Returns its process, and the file with its output."""
        assert not OTHER_MACHINE.search(line), f"{line} names another machine"
        output = self.folder / f"output-{next(self._numbers)}"
        with output.open("wb") as file:
            process = subprocess.Popen(
                ["bash", "-ec", line],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        self._started.append(process)
        return process, output

    def run(self, *lines):
        """Runs the lines in one shell. Returns the exit code and the output."""
        process, output = self.start("\n".join(lines))
        return process.wait(), output.read_text()

    def type(self, *lines):
        """Runs lines that must succeed. Returns their output."""
        code, output = self.run(*lines)
        assert code == 0, f"{lines}:\n{output}"
        return output

    @staticmethod
    def kill(process):
        """Kills a process that :meth:`start` has started, and those that it has started."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def close(self):
        for process in self._started:
            self.kill(process)


def typed(block):
    """Returns the lines of a block that a reader types, without the output that it shows."""
    lines = block.replace("\\\n", "").splitlines()
    has_output = block.startswith("$ ")
    return [line.removeprefix("$ ") for line in lines if not has_output or line.startswith("$ ")]
