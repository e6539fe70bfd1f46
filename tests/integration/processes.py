"""Servers that must end with an error message."""

import re
from typing import NamedTuple

TIMEOUT_S = 60.0


class Ended(NamedTuple):
    """The exit code and stderr of a process."""

    code: int
    stderr: str

    @property
    def sentence(self):
        """Returns the message after ``Error:`` on the last line. Fails if there is none."""
        last = self.stderr.strip().splitlines()[-1]
        assert last.startswith("Error: "), self.stderr
        return last.removeprefix("Error: ")


def check_one_sentence(ended):
    """Checks that a process failed with one readable message on stderr and no traceback. Returns the message."""
    assert ended.code not in (0, None), f"exit status {ended.code}:\n{ended.stderr}"
    assert ended.code > 0, f"it was ended by a signal, {-ended.code}:\n{ended.stderr}"
    assert "Traceback" not in ended.stderr, ended.stderr
    sentences = re.findall(r"^Error: .*$", ended.stderr, re.MULTILINE)
    assert len(sentences) == 1, ended.stderr
    sentence = ended.sentence
    assert not re.search(r"\bbug\b", sentence), sentence  # a folder's random name may contain these letters
    assert len(sentence.split()) >= 5, sentence
    return sentence


def ended_server(server, log_before=""):
    """Waits until a server of a LocalCluster ends by itself. Its output begins after ``log_before``."""
    code = server.wait(TIMEOUT_S)
    return Ended(code, server.log().removeprefix(log_before))
