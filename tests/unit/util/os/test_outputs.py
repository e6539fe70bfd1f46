"""A process whose output is not read goes on, ends, and leaves its last error."""

import os
import subprocess
import sys

import pytest

from paxos_rsm.server.monitoring import audit_log
from paxos_rsm.server.monitoring.audit_log import AuditLog
from paxos_rsm.util.os.outputs import AppendedFile

NOT_READ = """
import asyncio, logging, os, signal, sys, warnings
from paxos_rsm.util.os import outputs
from paxos_rsm.server.signals import show_on_signal

async def main():
    show_on_signal()
    for _ in range(1000):
        print("x" * 999, file=sys.stderr)
    warnings.warn("a warning")
    logging.getLogger("asyncio").error("a callback failed")
    for _ in range(20):
        signal.raise_signal(signal.SIGUSR1)

outputs.REST_S, outputs.LAST_LINES_S, outputs.LAST_LINES_BYTES = 0, 30, 30_000
with outputs.spooled_streams():
    asyncio.run(main())
    print("Error: the last one, blocking:", os.get_blocking(2), file=sys.stderr)
"""


@pytest.mark.slow
def test_a_parent_that_reads_only_after_the_end_gets_the_last_error():
    with subprocess.Popen([sys.executable, "-c", NOT_READ], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.wait(50) == 0
        finally:
            process.kill()
        said = process.stderr.read()
    assert "lines were dropped" in said
    assert "Error: the last one, blocking: True\n" in said


def test_a_named_pipe_needs_no_reader_at_the_start_and_stays_open_between_writes(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    file = AppendedFile(tmp_path / "pipe")
    with open(os.open(tmp_path / "pipe", os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as reader:
        file.write(b"one\n")
        assert (reader.read(9), reader.read(9)) == (b"one\n", None)  # None: no more data, but no end of file
    file.close()


def test_a_blocked_audit_log_is_reported_and_does_not_keep_a_server_from_stopping(
    tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr(audit_log, "CLOSE_S", 0)
    os.mkfifo(tmp_path / "pipe")
    audit = AuditLog(str(tmp_path / "pipe"), "n1")
    audit.login("ann")
    monkeypatch.setattr(audit_log, "WAITING_MAX", 0)
    audit.login("bob")
    audit.login("bob")
    audit.close()
    assert [each.partition("; ")[2] for each in caplog.messages] == [
        "its lines are lost until it works again",
        "its last lines are lost",
    ]
    assert '"lost_lines": 2' in (tmp_path / "pipe").read_text()
