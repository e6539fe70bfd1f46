"""Events are written to disk when they happen. Only numbers stay in memory."""

import json
from array import array

import pytest

from paxos_rsm.checker import Operation, read_history
from paxos_rsm.testing.chaos import recorder as module
from paxos_rsm.testing.chaos.recorder import RunRecorder


class Clock:
    """Replaces time.monotonic, in seconds."""

    now = 100.0

    def monotonic(self):
        return self.now


@pytest.fixture
def clock(monkeypatch):
    made = Clock()
    monkeypatch.setattr(module, "time", made)
    return made


def test_operations_are_lines_that_the_checker_reads(tmp_path, clock):
    with RunRecorder(tmp_path) as recorder:
        clock.now += 0.020
        call_ms = recorder.now_ms()
        clock.now += 0.005
        recorder.operation(Operation(1, "put", "a", "v1", {"revision": 2}, call_ms))
        recorder.operation(Operation(2, "get", "a", None, {"value": "v1"}, call_ms))
        recorder.operation(Operation(3, "put", "b", "v2", None, call_ms, status="unknown"))
        recorder.operation(Operation(4, "put", "c", "v3", None, call_ms, status="fail"))
    first, second, third, fourth = read_history(recorder.history_path)
    assert (first.process, first.op, first.key, first.input, first.output) == (
        1,
        "put",
        "a",
        "v1",
        {"revision": 2},
    )
    assert (first.call, first.return_, first.status) == (20.0, 25.0, "ok")
    assert second.output == {"value": "v1"}
    assert (third.status, third.return_, third.output) == ("unknown", None, None)
    assert (fourth.status, fourth.return_) == ("fail", 25.0)
    assert dict(recorder.statuses) == {"ok": 2, "unknown": 1, "fail": 1}
    # Latencies include only acknowledged operations, and gaps are computed from writes only.
    assert list(recorder.acknowledged_ms) == [25.0]
    assert recorder.latencies_ms == {"put": array("d", [5.0]), "get": array("d", [5.0])}


def test_events_are_on_disk_at_once(tmp_path, clock):
    recorder = RunRecorder(tmp_path)
    clock.now += 1
    assert recorder.event("leader", server="n1") == 1_000.0
    assert recorder.event("fault-begin", at_ms=900.0, number=0) == 900.0
    lines = [json.loads(line) for line in recorder.events_path.read_text().splitlines()]
    assert lines == [
        {"t": 1_000.0, "event": "leader", "server": "n1"},
        {"t": 900.0, "event": "fault-begin", "number": 0},
    ]
    recorder.close()
    recorder.close()
