"""Runs ``paxos-rsm dev`` as its user does: edits files, types, calls, and reads the terminal."""

import json
import os
import subprocess
import sys
from contextlib import closing, contextmanager
from http.client import HTTPConnection

from paxos_rsm.testing import PortHolder
from tests.integration.waiting import TIMEOUT_S, eventually


class DevSession:
    def __init__(self, folder, port, process):
        self.folder, self.port, self.process = folder, port, process
        self.endpoint = f"127.0.0.1:{port}"
        self._read = 0

    def output(self):
        return (self.folder / "terminal").read_text("utf-8")

    def until(self, text):
        """Waits for a text. Returns the output up to its end, from the end of the text before."""
        try:
            eventually(
                lambda: text in self.output()[self._read :] or self.process.poll() is not None, repr(text)
            )
            began, self._read = self._read, self.output().index(text, self._read) + len(text)
        except (AssertionError, ValueError):
            raise AssertionError(f"no {text!r} in:\n{self.output()[self._read :]}") from None
        return self.output()[began : self._read]

    def edit(self, name, old, new):
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / ".saving").write_text(text.replace(old, new))
        os.replace(self.folder / ".saving", self.folder / name)

    def type(self, line):
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def call(self, path, **fields):
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_S)) as connection:
            connection.request("POST", path, json.dumps(fields), {"content-type": "application/json"})
            return json.load(connection.getresponse())


@contextmanager
def dev_session(folder, *arguments, prefix=(), **variables):
    environment = {name: text for name, text in os.environ.items() if name != "PYTHONBREAKPOINT"}
    with PortHolder() as ports, (folder / "terminal").open("wb") as terminal:
        (port,) = ports.take(1)
        with subprocess.Popen(
            [*prefix, sys.executable, "-m", "paxos_rsm", "dev", *arguments, f"--port={port}"],
            cwd=folder,
            env=environment | {"PYTHONIOENCODING": "utf-8"} | variables,
            stdin=subprocess.PIPE,
            stdout=terminal,
            stderr=terminal,
        ) as process:
            try:
                yield DevSession(folder, port, process)
            finally:
                process.terminate()
